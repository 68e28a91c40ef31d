//go:build integration

package cluster

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/bbolt"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// This test needs the real clock: Raft waits for bbolt's mutex, which stops the virtual clock.
func TestAHungDiskIsReportedAndTheNodeKeepsRunning(t *testing.T) {
	t.Parallel()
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
	// Holding bbolt's only write transaction blocks Raft in the same way as a hung disk.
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
	testkit.Eventually(t, "it is told", func() error {
		for _, h := range n.node.Health() {
			if h.GetReport().GetGuards().GetStalledMs() > b.timing.Patience.Milliseconds() && silent() > 0 {
				return nil
			}
		}
		return errors.New("nothing is said")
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
	testkit.Eventually(t, "it answers again", func() error {
		if silent() < b.timing.Patience.Seconds() {
			return nil
		}
		return errors.New("it does not")
	})
}
