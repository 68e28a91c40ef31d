package ingest

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"

	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// beds runs a test on two clusters: one of three nodes, where every node holds every slot,
// and one of five nodes.
func beds(t *testing.T, f func(t *testing.T, b *bed)) {
	for _, n := range []int{3, 5} {
		t.Run(fmt.Sprintf("nodes=%d", n), func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newBed(t, n, nil)
				b.show(10, writetest.Table(t, 64, n, 3, 2, 5))
				f(t, b)
			})
		})
	}
}

// holders returns, for each series, the number of nodes that have a sample at the given time. It
// fails the test if a node has a series of a slot that it does not hold.
func (b *bed) holders(table *ring.Table, at int64) map[string]int {
	b.t.Helper()
	held := map[string]int{}
	for _, n := range b.nodes {
		for series, points := range n.storage.content(tenantID) {
			if _, ok := points[at]; ok {
				held[series]++
			}
			if !table.Slot(slotOf(b.t, table, series)).Replicas.Has(n.store) {
				b.t.Errorf("%s has %s of a slot that it does not hold", n.name, series)
			}
		}
	}
	return held
}

func slotOf(t testing.TB, table *ring.Table, series string) int {
	t.Helper()
	var sb labels.ScratchBuilder
	for pair := range strings.SplitSeq(strings.Trim(series, "{}"), ", ") {
		name, value, _ := strings.Cut(pair, "=")
		sb.Add(name, strings.Trim(value, `"`))
	}
	return ring.KeyOf(ring.TenantHash(tenantID), sb.Labels().Hash()).Slot(table.Slots())
}

func TestAcknowledgedSamplesAreOnEveryReplica(t *testing.T) {
	testkit.Long(t)
	beds(t, func(t *testing.T, b *bed) {
		at := now()
		for k, n := range b.nodes {
			n.mustPost(writetest.Samples(2000, at+int64(k), 1), http.StatusNoContent)
		}
		table := b.table()
		for k := range b.nodes {
			testkit.Until(t, "three copies of each", func() bool {
				held := b.holders(table, at+int64(k))
				for _, copies := range held {
					if copies != 3 {
						return false
					}
				}
				return len(held) == 2000
			})
		}
	})
}

func TestConflictingSampleLeavesTheOthersStored(t *testing.T) {
	testkit.Long(t)
	beds(t, func(t *testing.T, b *bed) {
		at := now()
		b.nodes[0].mustPost(writetest.Samples(1, at, 1), http.StatusNoContent)
		table := b.table()
		testkit.Until(t, "three copies", func() bool {
			for _, copies := range b.holders(table, at) {
				return copies == 3
			}
			return false
		})
		// The first series already has a different value at that timestamp.
		body := b.nodes[1].mustPost(writetest.Samples(2000, at, 2), http.StatusBadRequest)
		if !strings.HasPrefix(body, "1 of 2000 samples refused for good, 1999 stored; another value is held at that time: 1, {__name__=\"requests_total\", instance=\"host-0000\"") {
			t.Errorf("answered %q", body)
		}
		testkit.Until(t, "1999 samples on three nodes each, and the old one", func() bool {
			total := 0
			for _, n := range b.nodes {
				for _, points := range n.storage.content(tenantID) {
					if points[at] == 2 {
						total++
					}
				}
			}
			return total == 3*1999
		})
	})
}

func TestBadLabelsLeaveTheOthersStored(t *testing.T) {
	testkit.Long(t)
	beds(t, func(t *testing.T, b *bed) {
		req := writetest.Samples(2000, now(), 1)
		req.Timeseries[77].Labels = []prompb.Label{{Name: "job", Value: "api"}}
		body := b.nodes[1].mustPost(req, http.StatusBadRequest)
		if body != "1 of 2000 samples refused for good, 1999 stored; no metric name: 1, {job=\"api\"}\n" {
			t.Errorf("answered %q", body)
		}
		testkit.Until(t, "1999 on three nodes each", func() bool { return b.total() == 3*1999 })
	})
}

func (b *bed) total() int {
	total := 0
	for _, n := range b.nodes {
		total += n.storage.count(tenantID)
	}
	return total
}

func TestWritesSurviveOneDeadReplica(t *testing.T) {
	beds(t, func(t *testing.T, b *bed) {
		b.nodes[2].Kill()
		for i := range 5 {
			b.nodes[0].mustPost(writetest.Samples(200, now()+int64(i), 1), http.StatusNoContent)
		}
	})
}

func TestWritesSurviveOneHungReplica(t *testing.T) {
	beds(t, func(t *testing.T, b *bed) {
		hung := make(chan struct{})
		defer close(hung)
		b.nodes[2].storage.set(func(s *promStorage) { s.gate = func(string) error { <-hung; return nil } })
		for i := range 5 {
			b.nodes[i%2].mustPost(writetest.Samples(200, now()+int64(i), 1), http.StatusNoContent)
		}
	})
}

func TestWritesWithoutQuorumAreDeferred(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		b.nodes[1].Kill()
		b.nodes[2].Kill()
		at := now()
		w := b.nodes[0].post(writetest.Samples(10, at, 1))
		if w.Code != http.StatusServiceUnavailable || w.Header().Get("Retry-After") == "" {
			t.Fatalf("answered %d %v: %s", w.Code, w.Header(), w.Body)
		}
		if body := w.Body.String(); !strings.HasPrefix(body, "10 of 10 samples lack their quorum (too few replicas stored them): retry the request; ") || !strings.Contains(body, "n2 unreachable") {
			t.Errorf("answered %q", body)
		}
		b.nodes[1].Start()
		testkit.Until(t, "a retry that is taken", func() bool {
			return b.nodes[0].post(writetest.Samples(10, at, 1), func(r *http.Request) { r.Header.Set("Retry-Attempt", "1") }).Code == http.StatusNoContent
		})
		testkit.Until(t, "the repeat at the node that was away", func() bool {
			repeats := 0
			b.nodes[1].storage.set(func(s *promStorage) { repeats = s.repeats })
			return repeats > 0
		})
	})
}

// Only Prometheus marks its retries with a Retry-Attempt header.
func TestSendersThatDoNotCountTheirAttemptsMayRepeat(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		for sender, want := range map[string]bool{"Prometheus/3.16.0": false, "vmagent": true, "": true} {
			b := newBed(t, 1, nil)
			b.show(10, writetest.Table(t, 64, 1, 1, 1, 5))
			if w := b.nodes[0].post(writetest.Samples(10, now(), 1), header("User-Agent", sender)); w.Code != http.StatusNoContent {
				t.Fatalf("answered %d: %s", w.Code, w.Body)
			}
			b.nodes[0].storage.set(func(s *promStorage) {
				if got := s.repeats > 0; got != want {
					t.Errorf("%q: taken for a repeat: %v, want %v", sender, got, want)
				}
			})
		}
	})
}

func TestSlotsWithTooFewReplicasAreDeferred(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 1, 2, 5))
		body := b.nodes[0].mustPost(writetest.Samples(10, now(), 1), http.StatusServiceUnavailable)
		if !strings.Contains(body, "fewer replicas than its quorum") || b.total() != 0 {
			t.Errorf("stored %d, answered %q", b.total(), body)
		}
	})
}

func TestRequestMayExceedAPeersLimit(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, func(c *Config) { c.PeerBytes = 1 << 19 })
		b.show(10, writetest.Table(t, 64, 3, 3, 3, 5)) // wait for all three replicas, or the slowest replica's queued shares could be dropped
		b.nodes[0].mustPost(writetest.Samples(30_000, now(), 1), http.StatusNoContent)
		testkit.Until(t, "all of it is on every node", func() bool { return b.total() == 3*30_000 })
	})
}

func TestHangingPeerCostsOnlyItself(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, func(c *Config) { c.PeerBytes, c.PeerAge = 40<<10, 4*time.Second })
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		hung := make(chan struct{})
		defer close(hung)
		b.nodes[2].storage.set(func(s *promStorage) { s.gate = func(string) error { <-hung; return nil } })
		for i := range 20 {
			b.nodes[0].mustPost(writetest.Samples(100, now()+int64(i), 1), http.StatusNoContent)
		}
		testkit.Within(t, 20*time.Second, "n1 drops the samples that n3 did not take", func() bool {
			return b.nodes[0].metric(`muster_ingest_peer_missed_samples_total{outcome="dropped"}`) == 2000
		})
	})
}

// TestLoadWithRestarts writes through all nodes while their servers restart. Every
// acknowledged sample must have a quorum.
func TestLoadWithRestarts(t *testing.T) {
	testkit.Long(t)
	beds(t, func(t *testing.T, b *bed) {
		table, begin := b.table(), now()
		const writers, rounds = 6, 12
		var acked [writers][]int64
		var work sync.WaitGroup
		for w := range writers {
			work.Go(func() {
				// Servers may have been down during all planned attempts, so keep writing until at least one write is
				// acknowledged.
				for r := 0; r < rounds || len(acked[w]) == 0; r++ {
					at := begin + int64(r*writers+w)
					if b.nodes[w%len(b.nodes)].post(writetest.Samples(300, at, float64(at))).Code == http.StatusNoContent {
						acked[w] = append(acked[w], at)
					}
					<-time.After(time.Millisecond) // gives the servers time to restart
				}
			})
		}
		for k := range 3 {
			n := b.nodes[k%len(b.nodes)]
			n.Kill()
			n.Start()
		}
		work.Wait()
		total := 0
		var contents []map[string]map[int64]float64
		for _, n := range b.nodes {
			contents = append(contents, n.storage.content(tenantID))
		}
		slots := map[string]int{}
		for w := range acked {
			for _, at := range acked[w] {
				total++
				copies := map[string]int{}
				for i, content := range contents {
					for series, points := range content {
						if v, ok := points[at]; ok && v == float64(at) {
							copies[series]++
						} else if ok {
							t.Fatalf("%s has %v at %d of %s", b.nodes[i].name, v, at, series)
						}
					}
				}
				if len(copies) != 300 {
					t.Fatalf("%d of 300 acknowledged samples are somewhere", len(copies))
				}
				for series, c := range copies {
					slot, ok := slots[series]
					if !ok {
						slot = slotOf(t, table, series)
						slots[series] = slot
					}
					if c < table.Slot(slot).Quorum {
						t.Fatalf("%s is on %d nodes", series, c)
					}
				}
			}
		}
		if total == 0 {
			t.Fatal("nothing was acknowledged")
		}
	})
}

func TestSamplesAreStoredAfterTheSenderHasGone(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		b.warmUp()
		before := b.total()
		hung := make(chan struct{})
		for _, n := range b.nodes {
			n.storage.set(func(s *promStorage) { s.gate = func(string) error { <-hung; return nil } })
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		w := b.nodes[0].post(writetest.Samples(10, now(), 1), func(r *http.Request) { *r = *r.WithContext(ctx) })
		if w.Code != http.StatusServiceUnavailable {
			t.Errorf("answered %d", w.Code)
		}
		close(hung)
		testkit.Until(t, "all three have them", func() bool { return b.total() == before+30 })
	})
}
