package simulate

import (
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/ring"
)

// Input describes the simulated cluster, its workload and its membership changes.
type Input struct {
	Nodes []Node
	// Add is the number of nodes that join one by one, assigned to zones round-robin. Remove is the
	// number of nodes that leave afterwards, starting with the first node.
	Add, Remove int
	RF, Quorum  int
	Slots       int
	// Series is the total number of series, and Tenants is the number of tenants. Tenant sizes
	// follow Zipf's law, with the Zipf field as the exponent.
	Series  float64
	Tenants int
	Zipf    float64
	// Shards is the tenants' shards setting: a power of two, AllShards or AutoShards. It affects only
	// Result.Shardings.
	Shards int
	// Request is the number of series per request. Fail is the maximum number of simultaneous node
	// failures.
	Request float64
	Fail    int
	// Tries is the maximum number of combinations of failed nodes to evaluate.
	Tries int
	Seed  uint64
}

// Result holds the simulation results for one placement strategy.
type Result struct {
	Name string
	// Sets is the number of distinct replica sets before any node joins or leaves.
	Sets                 int
	Before, After        []float64 // number of series per node before and after the membership changes
	EvenBefore, EvenThen Balance
	// Steps holds the amount of data moved by each join and removal; see Layout.Moved.
	Steps  []float64
	Losses []Loss
	// Shardings is set only for the slot table. The other fields assume that every tenant uses all slots.
	Shardings []Sharding
}

// Check returns an error if the input is invalid.
func (in Input) Check() error {
	zones := map[int]bool{}
	for _, n := range in.Nodes {
		zones[n.Zone] = true
	}
	n := len(in.Nodes)
	switch {
	case n < 1 || n+in.Add > maxNodes:
		return fmt.Errorf("%d nodes: want 1 to %d", n+in.Add, maxNodes)
	case in.RF < 1 || in.RF > ring.MaxReplicas:
		return fmt.Errorf("replication factor %d: want 1 to %d", in.RF, ring.MaxReplicas)
	case in.RF > n:
		return fmt.Errorf("%d nodes are too few for %d replicas", n, in.RF)
	case in.Quorum < 1 || in.Quorum > in.RF:
		return fmt.Errorf("invalid quorum %d for %d replicas", in.Quorum, in.RF)
	case in.Slots < 1 || in.Slots > ring.MaxSlots || in.Slots&(in.Slots-1) != 0:
		return fmt.Errorf("slots %d: want a power of two, at most %d", in.Slots, ring.MaxSlots)
	case in.Add < 0 || in.Remove < 0 || in.Remove > n+in.Add-in.RF:
		return fmt.Errorf("add %d, remove %d: neither may be negative, and at least %d nodes must remain", in.Add, in.Remove, in.RF)
	case in.Tenants < 1 || in.Tenants > maxTenants || in.Series < 1:
		return fmt.Errorf("%d tenants with %.0f series: want at least one of each, and at most %d tenants", in.Tenants, in.Series, maxTenants)
	case !(in.Zipf >= 0 && in.Zipf <= maxZipf):
		return fmt.Errorf("zipf %g: want 0 (tenants of equal size) to %d", in.Zipf, maxZipf)
	case in.Shards != AutoShards && (in.Shards < 0 || in.Shards&(in.Shards-1) != 0):
		return fmt.Errorf("shards %d: want a power of two", in.Shards)
	case in.Series > maxSeries:
		return fmt.Errorf("%g series: want at most %g", in.Series, maxSeries)
	case !(in.Request >= 1 && in.Request <= maxRequest):
		return fmt.Errorf("a request of %g series: want 1 to %d", in.Request, maxRequest)
	case in.Fail < 0 || in.Fail > maxFail || in.Tries < 1:
		return fmt.Errorf("fail %d: want 0 to %d", in.Fail, maxFail)
	}
	return nil
}

// Input limits, chosen so that a simulation finishes in seconds.
const (
	maxNodes   = 2000
	maxTenants = 1_000_000
	maxFail    = 5
	maxZipf    = 10
	maxSeries  = 1e15
	maxRequest = 1_000_000
)

// Run simulates the slot table and each alternative placement strategy.
func Run(in Input) ([]Result, error) {
	if err := in.Check(); err != nil {
		return nil, err
	}
	slots, err := in.slots()
	if err != nil {
		return nil, err
	}
	few := func(nodes []Node) (Layout, error) { return OfSlots(FewSets(nodes, in.RF, in.Slots)), nil }
	out := []Result{slots}
	for _, rival := range []struct {
		name string
		lay  func([]Node) (Layout, error)
	}{
		{"few replica sets", few},
		{"ketama, 1000 sections", func(n []Node) (Layout, error) { return Ketama(n, in.RF, 1000), nil }},
		{"128 random tokens", func(n []Node) (Layout, error) { return Tokens(n, in.RF, 128, in.Seed), nil }},
		{"512 random tokens", func(n []Node) (Layout, error) { return Tokens(n, in.RF, 512, in.Seed), nil }},
	} {
		r, err := in.run(rival.name, false, rival.lay)
		if err != nil {
			return nil, err
		}
		out = append(out, r)
	}
	return out, nil
}

// slots simulates the slot table strategy. Each plan starts from the previous table.
func (in Input) slots() (Result, error) {
	var first, last placed
	r, err := in.run("slot table", true, func(nodes []Node) (Layout, error) {
		sets, err := Slots(last.sets, nodes, in.RF, in.Slots)
		last = (placed{nodes, sets})
		if first.sets == nil {
			first = last
		}
		return OfSlots(sets), err
	})
	if err == nil {
		r.Shardings, err = in.shardings(first, last)
	}
	return r, err
}

// run simulates one placement strategy: it places the series, applies the joins and removals one by
// one, and records the results.
func (in Input) run(name string, weighted bool, lay func([]Node) (Layout, error)) (Result, error) {
	nodes := slices.Clone(in.Nodes)
	now, err := lay(nodes)
	if err != nil {
		return Result{}, fmt.Errorf("place series with %s: %w", name, err)
	}
	r := Result{Name: name, Sets: now.Distinct()}
	all := len(in.Nodes) + in.Add
	r.Before = now.Series(in.Series, all, in.Seed)
	r.EvenBefore = BalanceOf(nodes, r.Before, weighted)
	tenants := Zipf(in.Tenants, in.Zipf, in.Series)
	for k := 1; k <= in.Fail; k++ {
		r.Losses = append(r.Losses, now.Lose(nodes, k, in.RF, in.Quorum, in.Request, tenants, in.Tries, in.Seed))
	}
	for range in.Add + in.Remove {
		nodes = in.next(nodes, len(r.Steps))
		next, err := lay(nodes)
		if err != nil {
			return Result{}, fmt.Errorf("step %d with %s: %w", len(r.Steps)+1, name, err)
		}
		r.Steps = append(r.Steps, now.Moved(next))
		now = next
	}
	r.After = now.Series(in.Series, all, in.Seed)
	r.EvenThen = BalanceOf(nodes, r.After, weighted)
	return r, nil
}

// next returns the nodes after the join or removal with the given step number.
func (in Input) next(nodes []Node, step int) []Node {
	if step < in.Add {
		zones := 1
		for _, n := range in.Nodes {
			zones = max(zones, n.Zone+1)
		}
		return append(slices.Clone(nodes), Node{Zone: (len(in.Nodes) + step) % zones})
	}
	nodes = slices.Clone(nodes)
	nodes[step-in.Add].Gone = true
	return nodes
}
