package cluster

import (
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Sharer is an optional interface of the sample storage (Local) for enforcing a fraction of each
// tenant's rate limit, in proportion to this node's fraction of the tenant's incoming samples per
// second (its demand). Its Report method lists the node's demand per tenant, identified by the
// tenant's incarnation number.
type Sharer interface {
	// SetParts sets, for each tenant in this node's heartbeat, the node's fraction (0 to 1) of the
	// tenant's cluster-wide sample rate. The rest parameter is the fraction for all other tenants.
	SetParts(of map[uint64]float64, rest float64)
}

// Lender is an optional interface of the sample storage (Local) for leasing rate limit tokens from
// the leader. Each token allows one sample within a tenant's samples-per-second limit. Its Report
// method lists the node's token requests.
type Lender interface {
	// Lease grants a node's requests for rate limit tokens and returns one lease per request, in
	// order. It is called only on the leader.
	Lease(node string, requests []*clusterpb.TokenRequest) []*clusterpb.TokenLease
	// SetLeases delivers the rate limit tokens that the leader granted for the requests that this
	// node sent at the given time.
	SetLeases(requests []*clusterpb.TokenRequest, answers []*clusterpb.TokenLease, asked time.Time)
}

// demand tracks the samples per second that each node reports receiving, by tenant. Only the leader
// receives all reports. The data never enters the Raft log.
type demand struct {
	fresh, every time.Duration

	mu       sync.Mutex
	reported map[string]reportedDemand // each node's latest per-tenant sample rates, by node name
	sum      map[uint64]uint64         // samples per second by tenant, summed over all recent heartbeats
	summed   time.Time
}

// reportedDemand holds the per-tenant sample rates and rate limit token requests from one
// heartbeat.
type reportedDemand struct {
	at              time.Time
	tenants, counts []uint64
	tokens          []*clusterpb.TokenRequest
}

func newDemand(t timing.Timing) *demand {
	return &demand{fresh: t.Fresh, every: t.Report / 2, reported: map[string]reportedDemand{}}
}

// Take records the per-tenant sample rates in a heartbeat report and returns them with its token
// requests. It removes both from the report, because they grow with the number of tenants and
// reports are relayed to every node.
func (d *demand) Take(r *clusterpb.Report, now time.Time) reportedDemand {
	n := min(len(r.GetDemandTenants()), len(r.GetDemandSamples()))
	t := reportedDemand{now, r.GetDemandTenants()[:n], r.GetDemandSamples()[:n], r.GetTokenRequests()}
	r.DemandTenants, r.DemandSamples, r.TokenRequests = nil, nil, nil
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reported[r.GetNode()] = reportedDemand{t.at, t.tenants, t.counts, nil}
	return t
}

// All returns the cluster-wide samples per second for each tenant in a report, in the report's
// order. The totals are recomputed periodically, not for each report.
func (d *demand) All(one reportedDemand, now time.Time) []uint64 {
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

// add recomputes the per-tenant totals. The caller holds mu.
func (d *demand) add(now time.Time) {
	d.sum, d.summed = make(map[uint64]uint64, len(d.sum)), now
	for node, t := range d.reported {
		if now.Sub(t.at) > d.fresh {
			delete(d.reported, node)
			continue
		}
		for i, tenant := range t.tenants {
			d.sum[tenant] += t.counts[i]
		}
	}
}

// shareDemand passes this node's fraction of each tenant's sample rate to the local rate limiter.
// The own parameter holds the rates that this node reported, the all parameter holds the
// cluster-wide rates from the leader, and the members parameter is the cluster size.
func shareDemand(local Local, own reportedDemand, all []uint64, members int) {
	s, ok := local.(Sharer)
	if !ok || len(all) != len(own.tenants) {
		return
	}
	of := make(map[uint64]float64, len(all))
	for i, tenant := range own.tenants {
		of[tenant] = float64(own.counts[i]) / float64(max(all[i], own.counts[i], 1))
	}
	s.SetParts(of, 1/float64(max(members, 1)))
}

// leaseTokens runs on the leader and grants a node's requests for rate limit tokens. It returns
// false if this node does not support token leases.
func leaseTokens(local Local, node string, requests []*clusterpb.TokenRequest) ([]*clusterpb.TokenLease, bool) {
	l, ok := local.(Lender)
	if !ok {
		return nil, false
	}
	return l.Lease(node, requests), true
}

// takeLeases passes the rate limit tokens that the leader granted to the local rate limiter.
func takeLeases(local Local, requests []*clusterpb.TokenRequest, answers []*clusterpb.TokenLease, asked time.Time) {
	if l, ok := local.(Lender); ok && len(answers) == len(requests) {
		l.SetLeases(requests, answers, asked)
	}
}
