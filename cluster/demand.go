package cluster

import (
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Sharer is a Local that grants each tenant a part of its limit: as much as its node has
// of the tenant's demand. Report says what comes to the node, by incarnation of tenant.
type Sharer interface {
	// SetParts gives this node's part of the demand, between 0 and 1: of each tenant
	// that it has reported, and for all others.
	SetParts(of map[uint64]float64, rest float64)
}

// Lender is a Local that leases tokens: each stands for a sample that a tenant may
// send within its limit of samples a second. Report says what its node wants.
type Lender interface {
	// Lease answers a node's requests, in their order. Only the leader is asked.
	Lease(node string, requests []*clusterpb.TokenRequest) []*clusterpb.TokenLease
	// SetLeases takes the leader's answers to the requests that this node made at a
	// time.
	SetLeases(requests []*clusterpb.TokenRequest, answers []*clusterpb.TokenLease, asked time.Time)
}

// demand is how many samples a second come to each node, by tenant, as the nodes report.
// Only the leader hears all of them. It never enters the log.
type demand struct {
	fresh, every time.Duration

	mu     sync.Mutex
	told   map[string]toldDemand // by node
	sum    map[uint64]uint64     // of all fresh reports, by tenant
	summed time.Time
}

// toldDemand is what one report says of demand.
type toldDemand struct {
	at              time.Time
	tenants, counts []uint64
	tokens          []*clusterpb.TokenRequest
}

func newDemand(t timing.Timing) *demand {
	return &demand{fresh: t.Fresh, every: t.Report / 2, told: map[string]toldDemand{}}
}

// Take keeps what a report says of demand, and removes it from the report: it grows with
// the number of tenants, and reports are passed on to every node.
func (d *demand) Take(r *clusterpb.Report, now time.Time) toldDemand {
	n := min(len(r.GetDemandTenants()), len(r.GetDemandSamples()))
	t := toldDemand{now, r.GetDemandTenants()[:n], r.GetDemandSamples()[:n], r.GetTokenRequests()}
	r.DemandTenants, r.DemandSamples, r.TokenRequests = nil, nil, nil
	d.mu.Lock()
	defer d.mu.Unlock()
	d.told[r.GetNode()] = toldDemand{t.at, t.tenants, t.counts, nil}
	return t
}

// All is how many samples a second come to all live nodes, for each tenant of one report,
// in its order. The sum is made now and then, not for each report.
func (d *demand) All(one toldDemand, now time.Time) []uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now.Sub(d.summed) >= d.every {
		d.add(now)
	}
	all := make([]uint64, len(one.tenants))
	for i, tenant := range one.tenants {
		all[i] = max(d.sum[tenant], one.counts[i])
	}
	return all
}

// add makes the sum. mu is held.
func (d *demand) add(now time.Time) {
	d.sum, d.summed = make(map[uint64]uint64, len(d.sum)), now
	for node, t := range d.told {
		if now.Sub(t.at) > d.fresh {
			delete(d.told, node)
			continue
		}
		for i, tenant := range t.tenants {
			d.sum[tenant] += t.counts[i]
		}
	}
}

// shareDemand tells the node's own components their part of the demand: own is what this
// node has reported, all what the leader knows, among so many members.
func shareDemand(local Local, own toldDemand, all []uint64, members int) {
	s, ok := local.(Sharer)
	if !ok || len(all) != len(own.tenants) {
		return // a leader of an older release says nothing of demand
	}
	of := make(map[uint64]float64, len(all))
	for i, tenant := range own.tenants {
		of[tenant] = float64(own.counts[i]) / float64(max(all[i], own.counts[i], 1))
	}
	s.SetParts(of, 1/float64(max(members, 1)))
}

// leaseTokens answers a node's requests for tokens, on the leader; false: this node leases
// none.
func leaseTokens(local Local, st *state.State, node string, requests []*clusterpb.TokenRequest) ([]*clusterpb.TokenLease, bool) {
	l, ok := local.(Lender)
	if !ok || !st.Supports(state.SampleRateLeases) {
		return nil, false
	}
	return l.Lease(node, requests), true
}

// takeLeases gives the leader's answers to the component that made the requests. A leader
// of an older release leases nothing.
func takeLeases(local Local, requests []*clusterpb.TokenRequest, answers []*clusterpb.TokenLease, asked time.Time) {
	if l, ok := local.(Lender); ok && len(answers) == len(requests) {
		l.SetLeases(requests, answers, asked)
	}
}
