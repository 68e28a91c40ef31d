package cluster

import (
	"reflect"
	"sync/atomic"
	"testing"
	"time"
	mem "unsafe"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/bbolt"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/entry"
)

// stick makes a leader's Raft refuse every change for a transfer in progress,
// as two transfers to a hung node leave it (hashicorp/raft#696).
func stick(r *raft.Raft) {
	flag := reflect.ValueOf(r).Elem().FieldByName("leaderState").FieldByName("leadershipTransferInProgress")
	atomic.StoreInt32((*int32)(mem.Pointer(flag.UnsafeAddr())), 1) // the library has no other way in
}

func TestALeaderThatRefusesEveryChangeRestartsRaft(t *testing.T) {
	b := newBed(t)
	b.timing.Patience = time.Second
	b.cluster(3, entry.InitRequest{})
	b.voters(3)
	leader := b.leader()
	leader.propose(clustertest.PutTenant("before"))
	old := leader.node.raft.Engine()
	stick(old.Raft)
	began := time.Now()
	// The change is held, and made once the leader has helped itself.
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
}

func TestAHungDiskIsReportedAndTheNodeKeepsRunning(t *testing.T) {
	b := newBed(t)
	b.timing.Patience = 300 * time.Millisecond
	n := b.cluster(1, entry.InitRequest{})[0]
	n.propose(clustertest.PutTenant("before"))
	e := n.node.raft.Engine()
	silent := func() float64 {
		families, err := n.node.cfg.Reg.(prometheus.Gatherer).Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			if f.GetName() == "muster_cluster_raft_silent_seconds" {
				return f.GetMetric()[0].GetGauge().GetValue()
			}
		}
		t.Fatal("no such metric")
		return 0
	}
	// While the test holds the only write transaction of the log, Raft waits as for a disk that hangs.
	log := (*bbolt.DB)(reflect.ValueOf(e.Store.Logs).Elem().FieldByName("conn").UnsafePointer())
	tx, err := log.Begin(true)
	if err != nil {
		t.Fatal(err)
	}
	answer := make(chan error, 1)
	go func() {
		_, err := n.node.Propose(n.ctx(), clustertest.PutTenant("held"))
		answer <- err
	}()
	b.eventually("it is told", func() string {
		for _, h := range n.node.Health() {
			if h.GetReport().GetGuards().GetStalledMs() > b.timing.Patience.Milliseconds() && silent() > 0 {
				return ""
			}
		}
		return "nothing is said"
	})
	if n.node.State().Tenant("before") == nil || n.node.raft.Engine() != e {
		t.Error("it stopped")
	}
	if err := tx.Rollback(); err != nil {
		t.Fatal(err)
	}
	if err := <-answer; err != nil {
		t.Errorf("the held change: %v", err)
	}
	b.eventually("it answers again", func() string {
		if silent() < b.timing.Patience.Seconds() {
			return ""
		}
		return "it does not"
	})
}
