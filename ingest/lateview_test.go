package ingest

import (
	"net/http"
	"testing"
	"time"

	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// late is the delay between the first node and the other nodes seeing a new slot table.
// It is longer than a replica waits for a missing revision, but shorter than the timeout of a write.
const late = replicaWaits + 300*time.Millisecond

// grown returns the slot table after store 4 has replaced store 3 at revision 20.
func grown(t *testing.T, before *ring.Table) *ring.Table {
	t.Helper()
	var steps []ring.Step
	for s := range before.Slots() {
		steps = append(steps, ring.Step{Slot: s, Replicas: ring.SetOf(1, 2, 4), Quorum: 2, Base: 5})
	}
	after, err := before.Apply(steps, 20, 1)
	if err != nil {
		t.Fatal(err)
	}
	return after
}

// The node that receives the write is the Raft leader, and sees a change of the slot table before
// the replicas do.
func TestWriteWaitsForReplicasToSeeAChange(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 4, nil)
		before := writetest.Table(t, 64, 3, 3, 2, 5)
		b.show(10, before)
		after := grown(t, before)
		b.nodes[0].ing.SetView(b.view(b.nodes[0], 20, after, nil))
		time.AfterFunc(late, func() {
			for _, n := range b.nodes[1:] {
				n.ing.SetView(b.view(n, 20, after, nil))
			}
		})
		b.nodes[0].mustPost(writetest.Samples(100, now(), 1), http.StatusNoContent)
	})
}

// The replicas have seen a change of the slot table, and refuse shares that were routed with the
// old table.
func TestWriteWaitsForItsCoordinatorToSeeAChange(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 4, nil)
		before := writetest.Table(t, 64, 3, 3, 2, 5)
		b.show(10, before)
		after := grown(t, before)
		for _, n := range b.nodes[1:] {
			n.ing.SetView(b.view(n, 20, after, nil))
		}
		time.AfterFunc(late, func() { b.nodes[0].ing.SetView(b.view(b.nodes[0], 20, after, nil)) })
		b.nodes[0].mustPost(writetest.Samples(100, now(), 1), http.StatusNoContent)
	})
}

// TestWritesDoNotWaitWhileNodesSeeATableLate moves slots while the nodes see the change one after
// another, all within PreviousViewWait.
func TestWritesDoNotWaitWhileNodesSeeATableLate(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 4, func(c *Config) { c.PreviousViewWait = time.Minute })
		table := writetest.Table(t, 64, 3, 3, 3, 5)
		b.show(10, table)
		var steps []ring.Step
		for s := range 64 {
			old := table.At(s)
			steps = append(steps, ring.Step{Slot: s, Replicas: old.Replicas.Replace(ring.Store(s%3+1), 4), Quorum: 3, Base: old.Changed})
		}
		next, err := table.Apply(steps, 11, 0)
		if err != nil {
			t.Fatal(err)
		}
		at := now()
		for seen := range b.nodes {
			b.nodes[seen].ing.SetView(b.view(b.nodes[seen], 11, next, nil))
			for _, n := range b.nodes[:3] {
				at++
				n.mustPost(writetest.Samples(20, at, 1), 204)
			}
		}
		for _, n := range b.nodes[:3] {
			if got := n.storage.count(tenantID); got != 20*12 {
				t.Errorf("%s holds %d samples of 240 that were written by the old table", n.name, got)
			}
			if got := n.ing.Announced(); got != 10 {
				t.Errorf("%s announced %d while writes by the table of 10 are stored", n.name, got)
			}
		}
		if got := b.nodes[3].storage.count(tenantID); got != 0 {
			t.Errorf("the new owner got %d samples before anybody wrote by the new table", got)
		}
	})
}
