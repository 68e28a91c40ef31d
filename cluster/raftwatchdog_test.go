package cluster

import (
	"reflect"
	"sync/atomic"
	"testing"
	"time"
	mem "unsafe"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/entry"
)

// stick makes a leader's Raft refuse every change with ErrLeadershipTransferInProgress, as happens
// after two transfers to a hung node (hashicorp/raft#696).
func stick(r *raft.Raft) {
	flag := reflect.ValueOf(r).Elem().FieldByName("leaderState").FieldByName("leadershipTransferInProgress")
	atomic.StoreInt32((*int32)(mem.Pointer(flag.UnsafeAddr())), 1) // the library offers no API to set this flag
}

func TestALeaderThatRefusesEveryChangeRestartsRaft(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.Patience = time.Second
		b.cluster(3, entry.InitRequest{})
		b.voters(3)
		leader := b.leader()
		leader.propose(clustertest.PutTenant("before"))
		old := leader.node.raft.Engine()
		stick(old.Raft)
		began := time.Now()
		// The proposal is retried and succeeds once the leader has restarted Raft.
		leader.propose(clustertest.PutTenant("held"))
		if leader.node.raft.Engine() == old || leader.node.raft.Restarts() != 1 {
			t.Errorf("raft was started anew %d times", leader.node.raft.Restarts())
		}
		if took := time.Since(began); took < b.timing.Patience {
			t.Errorf("it lost its patience after %s", took)
		}
		for _, n := range b.nodes {
			n.propose(clustertest.PutTenant("by-" + n.name))
			if n != leader && n.node.raft.Restarts() != 0 {
				t.Errorf("%s started raft anew, too", n.name)
			}
		}
		b.agree()
	})
}
