//go:build integration

package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// These tests need the real clock, because Prometheus' remote-write queues dial over the real
// network.

// onRealCluster is like onCluster but uses the real clock.
func onRealCluster(t *testing.T, story func(t *testing.T, b *bed)) {
	t.Helper()
	b := slottedBed(t, 5, 3, fewSlots)
	story(t, b)
	b.audit()
}

// TestStoriesOnOneRealCluster is like TestStoriesOnOneCluster, for the scenarios that use
// Prometheus' remote-write queues or measure the heap.
func TestStoriesOnOneRealCluster(t *testing.T) {
	t.Parallel()
	onRealCluster(t, func(t *testing.T, b *bed) {
		for _, s := range []struct {
			name string
			tell func(t *testing.T, b *bed)
		}{
			{"bodies that are not right", bodiesThatAreNotRight},
			{"what senders send is read back", whatSendersSendIsReadBack},
			{"native histograms are read back", nativeHistogramsAreReadBack},
		} {
			t.Run(s.name, func(t *testing.T) {
				own := *b
				own.t = t
				s.tell(t, &own)
			})
		}
	})
}

// TestExemplarsAndMetadataAreReadBack sends exemplars with Prometheus' client, using remote write
// 1.0 and 2.0, and queries them through each query API of each node.
func TestExemplarsAndMetadataAreReadBack(t *testing.T) {
	t.Parallel()
	onRealCluster(t, func(t *testing.T, b *bed) {
		at := time.Now().Add(time.Minute).UnixMilli()
		want := map[string][]string{
			"one": b.prometheusSendsExemplars(0, "one", "prometheus.WriteRequest", at),
			"two": b.prometheusSendsExemplars(1, "two", "io.prometheus.write.v2.Request", at),
		}
		b.describes(0, "one", prompb.MetricMetadata{Type: prompb.MetricMetadata_GAUGE, MetricFamilyName: "m", Help: "What it is.", Unit: "seconds"})
		b.describes(1, "two", prompb.MetricMetadata{Type: prompb.MetricMetadata_COUNTER, MetricFamilyName: "n_total", Help: "Of two."})
		for round := range 2 {
			for tenant, all := range want {
				b.sameExemplars(tenant, all)
			}
			for i := range b.nodes {
				b.knows(i, "one", `{"m":[{"type":"gauge","help":"What it is.","unit":"seconds"}]}`)
				b.knows(i, "two", `{"n_total":[{"type":"counter","help":"Of two.","unit":""}]}`)
				b.knows(i, "", `{"m":[{"type":"gauge","help":"What it is.","unit":"seconds"}],"n_total":[{"type":"counter","help":"Of two.","unit":""}]}`)
			}
			got, err := b.exemplarsAt(0, "", `m{tenant_id="two"}`)
			require.NoError(t, err)
			require.Len(t, got, len(want["two"]))
			require.Contains(t, got[0], `tenant_id="two"`)
			b.sameAtStoreDoors(len(want["one"])+len(want["two"]), round == 0)
			// Exemplars and metadata survive a rolling restart.
			for i := range b.nodes {
				if round == 0 {
					b.stop(i)
					b.start(i)
					b.settle()
				}
			}
		}
	})
}

// TestSeriesWereZeroWhenTheyBegan sends samples with start timestamps from Prometheus' client, for
// two consecutive lifetimes of a process. If the tenant enables zero_samples, each replica stores
// exactly one zero sample at each start timestamp, even when requests are retried.
func TestSeriesWereZeroWhenTheyBegan(t *testing.T) {
	t.Parallel()
	onRealCluster(t, func(t *testing.T, b *bed) {
		b.cli(0, "settings", "set", "tenant_defaults.start_timestamps=zero_samples")
		b.cli(1, "tenant", "create", "ignores", "--start-timestamps", "ignore")
		at := time.Now().Add(time.Minute).UnixMilli() // use future timestamps, because a Prometheus agent sends no samples from before its own start
		floats := lives("requests_total", 40, at, func(s *dated, seen int) { s.v = float64(seen) })
		histograms := lives("latency", 30, at, func(s *dated, seen int) {
			switch seen := int64(seen); s.labels.Hash() % 4 {
			case 0:
				s.h = tsdbutil.GenerateTestHistogram(seen)
			case 1:
				s.fh = tsdbutil.GenerateTestFloatHistogram(seen)
			case 2:
				s.h = tsdbutil.GenerateTestCustomBucketsHistogram(seen)
			default:
				s.fh = tsdbutil.GenerateTestCustomBucketsFloatHistogram(seen)
			}
		})
		b.prometheusSendsDated(0, "ignores", "samples", floats)
		b.prometheusSendsDated(0, "floats", "samples", floats)
		b.prometheusSendsDated(1, "histograms", "histograms", histograms)
		for range 2 {
			b.identical("ignores", floatsOf(floats))
			b.identical("floats", floatsOf(withZeroes(floats)))
			b.identicalNatives("histograms", nativesOf(withZeroes(histograms)))
			b.repeatsDated("ignores", floats)
			b.repeatsDated("floats", floats)
			b.repeatsDated("histograms", histograms)
		}
	})
}

// TestASenderMovesFromThanosWithoutAGap reloads Prometheus' remote-write queues as the migration
// guide describes: add a second entry, and later remove the first. Every sample must reach the old
// or the new receiver. Changing the address in one step drops the unsent samples, as the guide
// warns.
func TestASenderMovesFromThanosWithoutAGap(t *testing.T) {
	t.Parallel()
	old, b := slottedBed(t, 1, 1, fewSlots), slottedBed(t, 3, 3, fewSlots)
	first, second := old.nodes[0].cfg.Write, b.nodes[1].cfg.Write
	s := newPromSender(t, "team-x", 10*time.Second)
	s.reload(first)
	since := s.reached(old)
	s.reload(first, second)
	s.reached(b)
	for range 20 {
		s.scrape()
	}
	s.reload(second)
	s.reached(b)
	testkit.Eventually(b.t, "each sample is with one of them", func() error {
		before, after := old.times("team-x"), b.times("team-x")
		for _, at := range s.rounds {
			if at >= since && before[at] != senderBatch && after[at] != senderBatch {
				return fmt.Errorf("of %d only %d series are with the old, %d with the new", at, before[at], after[at])
			}
		}
		return nil
	})

	u := newPromSender(t, "team-y", 50*time.Millisecond)
	u.reload(first)
	u.reached(old)
	old.stop(0)
	lost := u.scrape()
	u.reload(second)
	u.reached(b)
	require.NotContains(t, b.times("team-y"), lost, "the document may promise more")
}
