package e2e

import (
	"fmt"
	"maps"
	"strconv"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestAReturningNodeGetsWhatItMissed stops a node, writes current samples, late samples and
// histograms, and restarts the node, which must repair all of them. The second time, the node is
// stopped again before its repair can have finished.
func TestAReturningNodeGetsWhatItMissed(t *testing.T) {
	t.Parallel()
	onClusters(t, []int{3, 5}, func(t *testing.T, b *bed) {
		w := missedWrites{b: b, at: time.Now().Add(-time.Minute).UnixMilli(), want: map[string]map[int64]string{}}
		last := len(b.nodes) - 1
		w.throughAllBut(-1)
		b.stop(last)
		w.throughAllBut(last)
		b.start(last)
		b.settle()
		w.throughAllBut(-1)
		w.stored()

		b.stop(last)
		w.throughAllBut(last)
		b.start(last)
		b.stop(last)
		w.throughAllBut(last)
		b.start(last)
		b.settle()
		w.stored()
	}, func(c *server.Config) { c.RepairSettle = time.Second })
}

// missedWrites writes samples while a node is down, and records them to check that the node repairs
// them.
type missedWrites struct {
	b    *bed
	at   int64
	want map[string]map[int64]string
}

// throughAllBut writes through every node except the stopped one. A third of the samples are 30
// minutes late, and a third are histograms.
func (w *missedWrites) throughAllBut(stopped int) {
	w.b.t.Helper()
	const series = 40
	for i := range w.b.nodes {
		if i == stopped {
			continue
		}
		w.at += 1000
		late := w.at - 30*time.Minute.Milliseconds()
		samples := append(batch("current", series, w.at), batch("late", series, w.at)...)
		samples = append(samples, batch("late", series, late)...)
		w.b.write(i, "healed", samples...)
		for _, s := range samples {
			w.add(s, strconv.FormatFloat(s.v, 'g', -1, 64))
		}
		var req prompb.WriteRequest
		for k, s := range batch("latency", series, w.at) {
			h := tsdbutil.GenerateTestHistogram(w.at/1000%1000 + int64(k))
			req.Timeseries = append(req.Timeseries, prompb.TimeSeries{
				Labels: prompb.FromLabels(s.labels, nil), Histograms: []prompb.Histogram{prompb.FromIntHistogram(s.t, h)},
			})
			w.add(s, nativeText(h, (*histogram.FloatHistogram)(nil)))
		}
		raw, err := req.Marshal()
		if err != nil {
			w.b.t.Fatal(err)
		}
		testkit.Eventually(w.b.t, "histograms are acknowledged", func() error {
			if status, text := w.b.post(i, "healed", snappy.Encode(nil, raw), "Retry-Attempt", "1"); status/100 != 2 {
				return fmt.Errorf("%d %s", status, text)
			}
			return nil
		})
	}
}

func (w *missedWrites) add(s sample, value string) {
	name := s.labels.String()
	if w.want[name] == nil {
		w.want[name] = map[int64]string{}
	}
	w.want[name][s.t] = value
}

// stored waits until each series is in three stores with all its samples and no
// duplicates.
func (w *missedWrites) stored() {
	w.b.t.Helper()
	testkit.Eventually(w.b.t, "three stores have all samples", func() error {
		counts := map[string]int{}
		for name, samples := range w.want {
			counts[name] = len(samples)
		}
		if err := w.b.checkThreeReplicas("healed", counts); err != nil {
			return err
		}
		whole := map[string]int{}
		for i := range w.b.nodes {
			for name, got := range w.b.storedNatives(i, "healed") {
				if maps.Equal(got, w.want[name]) {
					whole[name]++
				}
				for at, value := range got {
					if value != w.want[name][at] {
						return fmt.Errorf("n%d has %s at %d of %s, want %q", i+1, value, at, name, w.want[name][at])
					}
				}
			}
		}
		for name := range w.want {
			if whole[name] < 3 {
				return fmt.Errorf("%d nodes have all values of %s", whole[name], name)
			}
		}
		return nil
	})
}
