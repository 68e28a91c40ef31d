package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/state"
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

// Nodes lease rate limit tokens from the leader only once all members support leasing. An older leader
// would relay the token requests to every node with each heartbeat. An older node enforces its own
// fraction of a tenant's limit, and would have nothing left if other nodes leased the entire limit.
func TestTokensAreLeasedOnceAllMembersSupportThem(t *testing.T) {
	for _, version := range []uint32{2, 3} {
		t.Run(fmt.Sprint(version), func(t *testing.T) {
			withBed(t, func(t *testing.T, b *bed) {
				b.adjust = func(n *Node, _ int) {
					n.cfg.Local = lender{}
					n.fsm.Versions = state.Versions{Oldest: state.OldestVersion, Newest: version}
				}
				b.cluster(1, entry.InitRequest{})
				n := b.leader().node
				r := n.reports.Own(time.Now())
				_, leases := leaseTokens(n.cfg.Local, n.State(), "n2", r.GetTokenRequests())
				if want := version >= 3; leases != want || (len(r.GetTokenRequests()) > 0) != want || len(r.GetDemandTenants()) != 1 {
					t.Errorf("cluster version %d: leases %v, report %v", n.State().Version(), leases, r)
				}
			})
		})
	}
}
