package otlp

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"go.opentelemetry.io/collector/pdata/pmetric"

	"github.com/muster-metrics/muster/ingest/wire"
)

// TestCountersHaveStartTimestamps checks that start timestamps are kept only for series that start
// at zero. Gauges and quantiles may have a start time too, but it does not imply a value of 0.
func TestCountersHaveStartTimestamps(t *testing.T) {
	md, ms := scopeOf("service.name", "shop", "host.arch", "arm64")
	began := stamp(at - 60_000)
	counter(ms, "sent", pmetric.AggregationTemporalityCumulative, 5)
	upAndDown := counter(ms, "open", pmetric.AggregationTemporalityCumulative, 5)
	upAndDown.SetIsMonotonic(false)
	gauge(ms, "warmth", at, 5).SetStartTimestamp(began)
	classic(ms, "latency", 1).DataPoints().At(0).SetStartTimestamp(began)
	quantiles(ms, "took", 1).DataPoints().At(0).SetStartTimestamp(began)
	exponentialOf(ms, "size", 3).SetStartTimestamp(began)
	exponentialOf(ms, "unsaid", 3)
	lim := testLimits
	lim.Starts = func(uint64, int64) bool { return true }
	var b wire.Batch
	if _, _, err := Lay(t.Context(), encoded(t, md, false), false, Promoted{}, lim, &b); err != nil || b.Refused.Total() > 0 {
		t.Fatal(err, b.Refused)
	}
	said := map[string]int64{}
	for r := wire.NewReader(b.Frames); r.Next(); {
		raw := r.Labels()
		ls := *(*labels.Labels)(unsafe.Pointer(&raw)) // the cast is valid because a string header is a prefix of a slice header
		name := strings.Clone(ls.Get("__name__"))
		if r.Start() != 0 {
			said[name] = r.Start()
		} else if _, ok := said[name]; ok {
			t.Errorf("some series of %s say it, others do not", name)
		}
	}
	want := "[latency_seconds_bucket latency_seconds_count latency_seconds_sum sent_bytes_total size_seconds took_milliseconds_count took_milliseconds_sum]"
	if got := fmt.Sprint(slices.Sorted(maps.Keys(said))); got != want {
		t.Errorf("%s say when they began, want %s", got, want)
	}
	for name, start := range said {
		if start != at-60_000 {
			t.Errorf("%s began at %d", name, start)
		}
	}
}
