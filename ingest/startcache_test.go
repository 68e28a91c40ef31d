package ingest

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/relabel"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// started returns the number of series that this node has received with the given start
// timestamp since the last call.
func (n *node) started(start int64) int {
	n.t.Helper()
	got := 0
	n.storage.set(func(s *promStorage) {
		for ls, all := range s.starts {
			if !slices.Equal(slices.Compact(all), []int64{start}) { // duplicates are ignored, because a share may be sent more than once
				n.t.Errorf("%s: %s came with %v, want %d", n.name, ls, all, start)
			}
			got++
		}
		s.starts = nil
	})
	return got
}

func (n *node) mustPostV2(raw []byte, want int, written string) {
	n.t.Helper()
	if w := n.postV2(raw); w.Code != want || writtenOf(w) != written {
		n.t.Fatalf("%s answered %d, written %q, want %d and %q: %s", n.name, w.Code, writtenOf(w), want, written, w.Body)
	}
}

// zeroing returns a three-node cluster with a tenant that stores start timestamps as samples with
// the value zero.
func zeroing(t *testing.T, change func(*view.Tenant)) *bed {
	b := newBed(t, 3, nil)
	tn := view.Tenant{Incarnation: 1, Ring: 1, Routed: 1, OutOfOrderWindow: 30 * time.Minute, FutureWindow: 10 * time.Minute, ZeroSamples: true}
	if change != nil {
		change(&tn)
	}
	for _, n := range b.nodes {
		n.ing.SetView(b.view(n, 10, writetest.Table(t, 64, 3, 3, 2, 5), map[string]view.Tenant{tenantID: tn}))
	}
	return b
}

// everywhere checks the number of samples on each node, and the number of series that arrived with
// the start timestamp. It must run within synctest, because a write may be acknowledged before the
// last node has stored it.
func (b *bed) everywhere(samples, series int, start int64) {
	b.t.Helper()
	synctest.Wait()
	for _, n := range b.nodes {
		testkit.Until(b.t, n.name+" has all samples", func() bool { return n.storage.count(tenantID) == samples })
		if got := n.started(start); got != series {
			b.t.Errorf("%d series came to %s with a start timestamp, want %d", got, n.name, series)
		}
	}
}

func TestStartTimestampIsSentUntilItIsStored(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := zeroing(t, nil)
		at := now()
		start := at - 60_000
		b.nodes[0].mustPostV2(writetest.V2WithStart(t, start, writetest.Samples(20, at, 1)), http.StatusNoContent, "20 0 0")
		b.everywhere(20, 20, start)
		b.nodes[0].mustPostV2(writetest.V2WithStart(t, start, writetest.Samples(20, at+1, 2)), http.StatusNoContent, "20 0 0")
		synctest.Wait()
		for _, n := range b.nodes { // a start timestamp is cached only if all replicas responded in time
			testkit.Until(t, n.name+" has both", func() bool { return n.storage.count(tenantID) == 40 })
			n.started(start)
		}
		// Another coordinator has not cached the start timestamp and sends it again. The replicas
		// already have newer samples.
		b.nodes[1].mustPostV2(writetest.V2WithStart(t, start, writetest.Samples(20, at+2, 3)), http.StatusNoContent, "20 0 0")
		b.everywhere(60, 20, start)

		// The scrape target restarts with a new start timestamp. Its first samples do not reach a
		// quorum and are retried.
		down := errors.New("down")
		for _, n := range b.nodes[1:] {
			n.storage.set(func(s *promStorage) { s.gate = func(string) error { return down } })
		}
		b.nodes[0].mustPostV2(writetest.V2WithStart(t, at+3, writetest.Samples(20, at+10, 1)), http.StatusServiceUnavailable, "0 0 0")
		synctest.Wait() // the response is sent after two failures, before the third replica is done
		for _, n := range b.nodes[1:] {
			n.storage.set(func(s *promStorage) { s.gate = nil })
		}
		b.nodes[0].started(at + 3)
		b.nodes[0].mustPostV2(writetest.V2WithStart(t, at+3, writetest.Samples(20, at+10, 1)), http.StatusNoContent, "20 0 0")
		b.everywhere(80, 20, at+3)
	})
}

func TestUselessStartTimestampsAreNotSent(t *testing.T) {
	testkit.Long(t)
	before := func(d time.Duration) func(int64) int64 { return func(at int64) int64 { return at - d.Milliseconds() } }
	for name, c := range map[string]struct {
		start  func(at int64) int64 // returns the start timestamp for a sample's timestamp
		tenant func(*view.Tenant)
	}{
		"none":                      {func(int64) int64 { return 0 }, nil},
		"the sample's own":          {before(0), nil},
		"after the sample":          {before(-time.Millisecond), nil},
		"older than the window":     {before(31 * time.Minute), nil},
		"older than any head takes": {before(55 * time.Minute), func(tn *view.Tenant) { tn.OutOfOrderWindow = 10 * time.Hour }},
		"not asked for":             {before(time.Second), func(tn *view.Tenant) { tn.ZeroSamples = false }},
		"rules, not asked for":      {before(time.Second), func(tn *view.Tenant) { tn.ZeroSamples, tn.Relabel = false, []*relabel.Config{setting("a", "b")} }},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b, at := zeroing(t, c.tenant), now()
				b.nodes[0].mustPostV2(writetest.V2WithStart(t, c.start(at), writetest.Samples(20, at, 1)), http.StatusNoContent, "20 0 0")
				b.everywhere(20, 0, 0)
			})
		})
	}
}

func TestRelabellingKeepsStartTimestamps(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := zeroing(t, func(tn *view.Tenant) { tn.Relabel = []*relabel.Config{setting("cluster", "eu")} })
		at := now()
		b.nodes[0].mustPostV2(writetest.V2WithStart(t, at-1000, writetest.Samples(20, at, 1)), http.StatusNoContent, "20 0 0")
		b.everywhere(20, 20, at-1000)
	})
}

// If a request is split among tenants, each tenant's own setting determines whether start
// timestamps are stored as zero samples.
func TestSplitKeepsStartTimestamps(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := split(t, map[string]view.Tenant{tenantID: {}, "wants": {ZeroSamples: true}, "ignores": {}}, nil)
		at := now()
		w := n.postV2(writetest.V2WithStart(t, at-1000, request(
			sampleAt(at, "__name__", "a"), sampleAt(at, "__name__", "b", "team", "wants"), sampleAt(at, "__name__", "c", "team", "ignores"),
		)))
		if w.Code != http.StatusNoContent || writtenOf(w) != "3 0 0" {
			t.Fatalf("%d %s", w.Code, w.Body)
		}
		n.storage.set(func(s *promStorage) {
			if got := fmt.Sprint(s.starts); got != fmt.Sprintf("map[{__name__=\"b\"}:[%d]]", at-1000) {
				t.Errorf("came with start timestamps: %s", got)
			}
		})
	})
}

// BenchmarkWalkStarts decodes a request with start timestamps, for a tenant that ignores them and
// for a tenant that has already stored them.
func BenchmarkWalkStarts(b *testing.B) {
	pool.PoisonReleased.Store(false)
	defer pool.PoisonReleased.Store(true)
	const n = 2000
	at := now()
	raw := writetest.V2WithStart(b, at-60_000, writetest.Realistic(0, n, at))
	for _, zero := range []bool{false, true} {
		b.Run(fmt.Sprintf("zero_samples=%t", zero), func(b *testing.B) {
			bd := newBed(b, 1, nil)
			tn := view.Tenant{Incarnation: 1, Ring: 1, Routed: 1, FutureWindow: 10 * time.Minute, ZeroSamples: zero}
			ing := bd.nodes[0].ing
			ing.SetView(bd.view(bd.nodes[0], 10, writetest.Table(b, 64, 1, 1, 1, 5), map[string]view.Tenant{tenantID: tn}))
			v := ing.fence.Latest()
			var batch wire.Batch
			walk := func() {
				batch.Reset()
				if err := wire.WalkV2(raw, ing.limits(v, tenantID, tn), &batch); err != nil || batch.Samples != n {
					b.Fatal(err, batch.Samples)
				}
			}
			if w := bd.nodes[0].postV2(raw); w.Code != http.StatusNoContent { // fills the node's cache of start timestamps
				b.Fatal(w.Code, w.Body)
			}
			b.ReportAllocs()
			for b.Loop() {
				walk()
			}
			if batch.Starts != 0 {
				b.Fatalf("%d start timestamps travel", batch.Starts)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/n, "ns/sample")
		})
	}
}
