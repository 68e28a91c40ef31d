package cluster

import (
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// lender is a fake Lender that requests rate limit tokens for one tenant.
type lender struct{}

func (lender) Report(r *clusterpb.Report) {
	r.DemandTenants, r.DemandSamples = []uint64{7}, []uint64{100}
	r.TokenRequests = []*clusterpb.TokenRequest{{Tenant: 7, Wanted: 100}}
}

func (lender) Lease(_ string, requests []*clusterpb.TokenRequest) []*clusterpb.TokenLease {
	return make([]*clusterpb.TokenLease, len(requests))
}

func (lender) SetLeases([]*clusterpb.TokenRequest, []*clusterpb.TokenLease, time.Time) {}

func TestANodeReportsItsDemandAndLeasesTokens(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.adjust = func(n *Node, _ int) { n.cfg.Local = lender{} }
		b.cluster(1, entry.InitRequest{})
		n := b.leader().node
		r := n.reports.Own(time.Now())
		_, leases := leaseTokens(n.cfg.Local, "n2", r.GetTokenRequests())
		if !leases || len(r.GetTokenRequests()) == 0 || len(r.GetDemandTenants()) != 1 {
			t.Errorf("leases %v, report %v", leases, r)
		}
	})
}
