package simulate

import (
	"fmt"
	"strconv"

	"github.com/muster-metrics/muster/ring"
)

// The values of Input.Shards that are not a number of slots.
const (
	AllShards  = 0
	AutoShards = -1
)

// Sharding describes the tenants on the slot table under one value of their shards setting.
type Sharding struct {
	// Shards is auto, all or a number.
	Shards        string
	Before, After Spread // before and after the membership changes
}

// Spread describes how tenants and their series are spread over the nodes.
type Spread struct {
	// Series and Tenants have one entry per node, which is 0 for a node that is not a member.
	Series  []float64
	Tenants []int
	Balance Balance
	// MeanTenants is the average number of tenants on a member.
	MeanTenants float64
	// Stopped is the number of tenants with a slot that loses its write quorum when two nodes fail,
	// averaged over all pairs of nodes. Worst is that number for the worst pair.
	Stopped float64
	Worst   int
	// WorstPair holds the node numbers of the worst pair, starting at 1. It is empty if Worst is 0.
	WorstPair []int
}

// placed is a slot table and the nodes for which it was planned.
type placed struct {
	nodes []Node
	sets  []ring.Set
}

// shardings places the tenants with the input's shards setting and, for comparison, on all slots.
func (in Input) shardings(before, after placed) (out []Sharding, err error) {
	settings := []int{in.Shards}
	if in.Shards != AllShards {
		settings = append(settings, AllShards)
	}
	table, err := in.tableOf(before)
	if err != nil {
		return nil, err
	}
	for _, shards := range settings {
		s, tenants := Sharding{Shards: shardsText(shards)}, in.tenantLoads(table, shards)
		if s.Before, err = in.spread(before, tenants); err != nil {
			return nil, err
		}
		if s.After, err = in.spread(after, tenants); err != nil {
			return nil, err
		}
		out = append(out, s)
	}
	return out, nil
}

func shardsText(shards int) string {
	switch shards {
	case AllShards:
		return "all"
	case AutoShards:
		return "auto"
	default:
		return strconv.Itoa(shards)
	}
}

// tenantLoads returns the tenants' slots and sizes. The seed determines their names, and so their slots.
func (in Input) tenantLoads(table *ring.Table, shards int) []ring.TenantLoad {
	out := make([]ring.TenantLoad, in.Tenants)
	for k, series := range Zipf(in.Tenants, in.Zipf, in.Series) {
		name, count := fmt.Sprintf("tenant-%d-%d", in.Seed, k), shards
		if shards == AutoShards {
			count = table.EvenShards(name, ring.ShardsFor(series, in.Slots), series)
		}
		out[k] = ring.TenantLoad{Shards: ring.ShardsOf(name, count, in.Slots), Series: series}
	}
	return out
}

func (in Input) tableOf(p placed) (*ring.Table, error) {
	slots := make([]ring.Slot, len(p.sets))
	for i, set := range p.sets {
		slots[i] = ring.Slot{Replicas: set, Quorum: in.Quorum}
	}
	return ring.New(slots, nil)
}

func (in Input) spread(p placed, tenants []ring.TenantLoad) (Spread, error) {
	table, err := in.tableOf(p)
	if err != nil {
		return Spread{}, fmt.Errorf("place tenants: %w", err)
	}
	members, all := planned(p.nodes), len(in.Nodes)+in.Add
	o := ring.TenantOutlookOf(table, members, tenants)
	s := Spread{Series: make([]float64, all), Tenants: make([]int, all), Stopped: o.Stopped, Worst: o.Worst, WorstPair: []int{}}
	sum := 0
	for _, n := range members {
		s.Series[n.Store-1], s.Tenants[n.Store-1] = o.Series[n.Store], o.Tenants[n.Store]
		sum += o.Tenants[n.Store]
	}
	s.Balance, s.MeanTenants = BalanceOf(p.nodes, s.Series, true), float64(sum)/float64(len(members))
	if o.Worst > 0 {
		s.WorstPair = []int{int(min(o.A, o.B)), int(max(o.A, o.B))}
	}
	return s, nil
}
