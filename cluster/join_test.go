package cluster

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Repeating a refused join request must not cost another Raft barrier, which would add a log entry
// each time.
func TestANodeIsRefusedAgainWithoutAReadPoint(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		var none atomic.Bool
		b.adjust = func(n *Node, _ int) {
			run := n.proposals.barriers.Run
			n.proposals.barriers.Run = func() (uint64, error) {
				if none.Load() {
					return 0, consensus.ErrUnknownOutcome
				}
				return run()
			}
		}
		b.timing.Ask = 5 * time.Second
		n1, other := b.cluster(1, entry.InitRequest{Name: "test"})[0], b.add("n2")
		key, err := pki.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		csr, err := pki.NewRequest(key, "n3")
		if err != nil {
			t.Fatal(err)
		}
		for want, address := range map[string]string{
			"is the address of n1 already": n1.address,
			"cannot reach n3 back":         other.address,
		} {
			r := &clusterpb.JoinRequest{
				ClusterVersionMin: state.OldestVersion, ClusterVersionMax: state.NewestVersion,
				Token: n1.nodeTokenText(), Csr: csr, Name: "n3", Address: address, StoreId: make([]byte, 16),
			}
			for range 2 {
				_, refusal, err := n1.node.joins.Admit(n1.ctx(), r)
				if err != nil || !strings.Contains(refusal.GetMessage(), want) {
					t.Errorf("%v, %v; want %q", refusal, err, want)
				}
				none.Store(true)
			}
			none.Store(false)
		}
	})
}
