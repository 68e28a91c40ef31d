package ingest

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// shareTo returns the share that node 1 would send for these series.
func shareTo(b *bed, to *node, seen, need uint64, req *prompb.WriteRequest) *peerpb.Share {
	frames, n := writetest.Frames(b.t, req)
	id := to.id()
	return &peerpb.Share{
		Tenant: tenantID, Incarnation: 1, Ring: 1, Store: id[:], Seen: seen, Need: need,
		Series: uint32(n), Samples: uint32(n), Frames: frames,
	}
}

func TestOldShareIsStoredForSlotsThatHaveNotMoved(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		before := writetest.Table(t, 64, 3, 2, 2, 5)
		req := writetest.Samples(100, now(), 1)
		frames, _ := writetest.Frames(t, req)
		moved := slotsOf(t, before, frames)[0]
		after, err := before.Apply([]ring.Step{{Slot: moved, Replicas: ring.SetOf(1, 2, 3), Quorum: 2, Base: 5}}, 20, 1)
		if err != nil {
			t.Fatal(err)
		}
		b.show(30, after)
		n := b.nodes[1]
		want, strange := map[peerpb.Outcome]int{}, 0
		for _, s := range slotsOf(t, before, frames) {
			if s == moved || !after.Slot(s).Replicas.Has(n.store) {
				want[peerpb.Outcome_STALE_SERIES]++
			}
			if s != moved && !after.Slot(s).Replicas.Has(n.store) { // no version of the slot table routes this series here
				strange++
			}
		}
		res := n.ing.replica.Store(t.Context(), shareTo(b, n, 10, 5, req), false)
		got := map[peerpb.Outcome]int{}
		for _, o := range res.Outcomes {
			got[o.Outcome]++
		}
		if res.Status != peerpb.Status_DONE || len(got) != 1 || got[peerpb.Outcome_STALE_SERIES] != want[peerpb.Outcome_STALE_SERIES] || res.StaleRevision != 30 {
			t.Fatalf("%v, stale revision %d, outcomes %v, want %v", res.Status, res.StaleRevision, got, want)
		}
		if n.storage.count(tenantID) != 100-want[peerpb.Outcome_STALE_SERIES] {
			t.Errorf("stored %d", n.storage.count(tenantID))
		}
		if told := n.metric("muster_ingest_stale_unmoved_series_total{}"); strange == 0 || told != float64(strange) {
			t.Errorf("%v series of slots that have not moved are counted, want %d", told, strange)
		}
	})
}

func TestSharesForAnotherRouteStoreOrTenantAreStale(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		n := b.nodes[0]
		for name, change := range map[string]func(*peerpb.Share){
			"store":       func(s *peerpb.Share) { s.Store = []byte("0123456789abcdef") },
			"no store":    func(s *peerpb.Share) { s.Store = nil },
			"incarnation": func(s *peerpb.Share) { s.Incarnation = 9 },
			"ring":        func(s *peerpb.Share) { s.Ring = 2 },
			"tenant":      func(s *peerpb.Share) { s.Tenant = "nobody" },
			"route":       func(s *peerpb.Share) { s.Seen = 0 },
		} {
			s := shareTo(b, n, 10, 1, writetest.Samples(3, now(), 1))
			change(s)
			if res := n.ing.replica.Store(t.Context(), s, false); res.Status != peerpb.Status_STALE || res.StaleRevision == 0 {
				t.Errorf("%s: %v", name, res)
			}
		}
		for name, change := range map[string]func(*peerpb.Share){
			"frames":  func(s *peerpb.Share) { s.Frames = s.Frames[:len(s.Frames)-1] },
			"samples": func(s *peerpb.Share) { s.Samples = 4 },
			"many":    func(s *peerpb.Share) { s.Samples = 1 << 31 },
			"labels":  func(s *peerpb.Share) { s.Frames[17] = 255 },
		} {
			s := shareTo(b, n, 10, 1, writetest.Samples(3, now(), 1))
			change(s)
			if res := n.ing.replica.Store(t.Context(), s, false); res.Status != peerpb.Status_UNAVAILABLE || res.Detail == "" {
				t.Errorf("%s: %v", name, res)
			}
		}
		if n.storage.shares != 0 {
			t.Errorf("%d shares reached the storage", n.storage.shares)
		}
	})
}

// A replica that holds every slot skips checking whether each series was routed to it correctly,
// unless a slot has changed.
func TestChangesAreNoticedWhenEveryNodeHoldsEverySlot(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		before := writetest.Table(t, 64, 3, 3, 2, 5)
		req := writetest.Samples(100, now(), 1)
		frames, _ := writetest.Frames(t, req)
		all := slotsOf(t, before, frames)
		// The quorum of one slot changes, but its replicas stay the same.
		after, err := before.Apply([]ring.Step{{Slot: all[0], Replicas: ring.SetOf(1, 2, 3), Quorum: 3, Base: 5}}, 20, 1)
		if err != nil {
			t.Fatal(err)
		}
		again, err := after.Apply([]ring.Step{{Slot: all[0], Replicas: ring.SetOf(1, 2, 3), Quorum: 2, Base: 20}}, 21, 2)
		if err != nil {
			t.Fatal(err)
		}
		want := 0
		for _, s := range all {
			if s == all[0] {
				want++
			}
		}
		b.show(30, again)
		n := b.nodes[0]
		if n.ing.fence.Latest().Ring(1).Whole.Len() != 3 {
			t.Fatal("the ring is not one of every node")
		}
		if res := n.ing.replica.Store(t.Context(), shareTo(b, n, 10, 5, req), false); len(res.Outcomes) != want || res.StaleRevision != 21 {
			t.Errorf("%d stale of %d, revision %d", len(res.Outcomes), want, res.StaleRevision)
		}
		if res := n.ing.replica.Store(t.Context(), shareTo(b, n, 21, 5, req), false); len(res.Outcomes) != 0 {
			t.Errorf("%d stale for a sender that has seen the change", len(res.Outcomes))
		}
	})
}

func TestReplicaWaitsForTheRevisionThatAShareNeeds(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		table := writetest.Table(t, 64, 3, 3, 2, 5)
		b.show(10, table)
		n := b.nodes[0]
		done := make(chan *peerpb.ShareResult)
		go func() {
			done <- n.ing.replica.Store(t.Context(), shareTo(b, n, 12, 12, writetest.Samples(3, now(), 1)), false)
		}()
		n.ing.SetView(b.view(n, 12, table, nil))
		if res := <-done; res.Status != peerpb.Status_DONE || len(res.Outcomes) != 0 {
			t.Errorf("%v", res)
		}
		begin := time.Now()
		if res := n.ing.replica.Store(t.Context(), shareTo(b, n, 99, 99, writetest.Samples(3, now(), 1)), false); res.Status != peerpb.Status_BEHIND || time.Since(begin) < replicaWaits {
			t.Errorf("after %s: %v", time.Since(begin), res)
		}
		if got := n.ing.Announced(); got != 12 {
			t.Errorf("announced %d: a share that waits holds up nothing", got)
		}
	})
}

func TestMovedSeriesAreReroutedOrDeferred(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 4, func(c *Config) { c.QuorumTimeout = 2 * time.Second })
		before := writetest.Table(t, 64, 3, 3, 2, 5)
		req := writetest.Samples(500, now(), 1)
		frames, _ := writetest.Frames(t, req)
		moved := slotsOf(t, before, frames)[0]
		var steps []ring.Step
		for s := range 32 {
			steps = append(steps, ring.Step{Slot: (moved + s) % 64, Replicas: ring.SetOf(1, 2, 4), Quorum: 2, Base: 5})
		}
		after, err := before.Apply(steps, 20, 1)
		if err != nil {
			t.Fatal(err)
		}
		b.show(10, before)
		for _, n := range b.nodes[1:] {
			n.ing.SetView(b.view(n, 20, after, nil))
		}
		time.AfterFunc(100*time.Millisecond, func() { b.nodes[0].ing.SetView(b.view(b.nodes[0], 20, after, nil)) })
		b.nodes[0].mustPost(req, http.StatusNoContent)
		testkit.Until(t, "three copies by the new table", func() bool {
			held := map[string]int{}
			for _, n := range b.nodes {
				for series := range n.storage.content(tenantID) {
					if after.Slot(slotOf(t, after, series)).Replicas.Has(n.store) {
						held[series]++
					}
				}
			}
			for _, copies := range held {
				if copies != 3 {
					return false
				}
			}
			return len(held) == 500
		})
		// If the coordinator never sees the new slot table, the sender is asked to retry.
		for _, n := range b.nodes[1:] {
			n.ing.SetView(b.view(n, 40, writetest.Table(t, 64, 4, 3, 2, 40), nil))
		}
		body := b.nodes[0].mustPost(writetest.Samples(500, now(), 1), http.StatusServiceUnavailable)
		if !strings.Contains(body, "this node has not seen revision 40") {
			t.Errorf("answered %q", body)
		}
	})
}

// Of the slots' old replicas, one stores the series, one refuses them because the slots have moved,
// and one hangs. The new replicas store the series.
func TestHangingReplicaDoesNotDelayMovedSeries(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 5, nil)
		move := func(base uint64, set ring.Set) (steps []ring.Step) {
			for s := range 64 {
				steps = append(steps, ring.Step{Slot: s, Replicas: set, Quorum: 2, Base: base})
			}
			return steps
		}
		before, err := writetest.Table(t, 64, 3, 3, 2, 5).Apply(move(5, ring.SetOf(2, 3, 4)), 10, 1)
		if err != nil {
			t.Fatal(err)
		}
		after, err := before.Apply(move(10, ring.SetOf(1, 2, 5)), 20, 2)
		if err != nil {
			t.Fatal(err)
		}
		b.show(10, before)
		hung := make(chan struct{})
		defer close(hung)
		b.nodes[3].storage.set(func(s *promStorage) { s.gate = func(string) error { <-hung; return nil } })
		for _, i := range []int{1, 4} { // these nodes see the slot move, but n3 does not
			b.nodes[i].ing.SetView(b.view(b.nodes[i], 20, after, nil))
		}
		time.AfterFunc(50*time.Millisecond, func() { b.nodes[0].ing.SetView(b.view(b.nodes[0], 20, after, nil)) })
		b.nodes[0].mustPost(writetest.Samples(500, now(), 1), http.StatusNoContent)
	})
}

func TestHangingAppendDelaysAnnouncement(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, func(c *Config) { c.QuorumTimeout = 1 })
		table := writetest.Table(t, 64, 3, 3, 2, 5)
		b.show(10, table)
		b.warmUp()
		before := map[*node]int{}
		hung, entered := make(chan struct{}), make(chan struct{}, 3)
		for _, n := range b.nodes {
			before[n] = n.storage.count(tenantID)
			n.storage.set(func(s *promStorage) {
				s.gate = func(string) error { entered <- struct{}{}; <-hung; return nil }
			})
		}
		b.nodes[0].mustPost(writetest.Samples(10, now(), 1), 503) // the request times out while the append still hangs
		for range b.nodes {
			<-entered
		}
		b.show(11, table)
		if got := b.nodes[0].ing.Announced(); got != 10 {
			t.Errorf("announced %d while a share of 10 is being stored", got)
		}
		close(hung)
		for _, n := range b.nodes {
			testkit.Until(t, "announced once it is stored", func() bool { return n.ing.Announced() == 11 })
			testkit.Until(t, "stored", func() bool { return n.storage.count(tenantID) == before[n]+10 })
		}
	})
}
