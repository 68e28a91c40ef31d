package otlp

import (
	"errors"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"go.opentelemetry.io/collector/pdata/pmetric"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// within wraps a message in nested protobuf fields, innermost first.
func within(m []byte, fields ...protowire.Number) []byte {
	for _, f := range fields {
		m = protowire.AppendBytes(protowire.AppendTag(nil, f, protowire.BytesType), m)
	}
	return m
}

// Measure must not underestimate the bodies that expand the most when they are decoded.
func TestMeasureBoundsTheDecodedSize(t *testing.T) {
	testkit.Long(t)
	empty := func(f protowire.Number, n int) []byte {
		return []byte(strings.Repeat(string(within(nil, f)), n))
	}
	const n = 20_000
	for name, c := range map[string]struct {
		body   []byte
		isJSON bool
	}{
		"resources":       {empty(1, n), false},
		"old scopes":      {within(empty(1000, n), 1), false},
		"scopes":          {within(empty(2, n), 1), false},
		"metrics":         {within(empty(2, n), 2, 1), false},
		"gauges":          {within(empty(5, n), 2, 2, 1), false},
		"numbers":         {within(empty(1, n), 5, 2, 2, 1), false},
		"histograms":      {within(empty(1, n), 9, 2, 2, 1), false},
		"exponentials":    {within(empty(1, n), 10, 2, 2, 1), false},
		"summaries":       {within(empty(1, n), 11, 2, 2, 1), false},
		"quantiles":       {within(empty(6, n), 1, 11, 2, 2, 1), false},
		"attributes":      {within(empty(7, n), 1, 5, 2, 2, 1), false},
		"exemplars":       {within(empty(5, n), 1, 5, 2, 2, 1), false},
		"values":          {within(empty(1, n), 5, 2, 7, 1, 5, 2, 2, 1), false},
		"entities":        {within(empty(3, n), 1, 1), false},
		"keys":            {within(empty(3, n), 3, 1, 1), false},
		"buckets":         {within(within(make([]byte, n), 2), 8, 1, 10, 2, 2, 1), false},
		"everything":      {encoded(t, everything(), false), false},
		"JSON":            {encoded(t, everything(), true), true},
		"JSON resources":  {[]byte(`{"resourceMetrics":[{}` + strings.Repeat(",{}", n) + `]}`), true},
		"JSON numbers":    {[]byte(`{"resourceMetrics":[{"scopeMetrics":[{"metrics":[{"gauge":{"dataPoints":[{}` + strings.Repeat(",{}", n) + `]}}]}]}]}`), true},
		"JSON attributes": {[]byte(`{"resourceMetrics":[{"resource":{"attributes":[{}` + strings.Repeat(",{}", n) + `]}}]}`), true},
		"JSON buckets":    {[]byte(`{"resourceMetrics":[{"scopeMetrics":[{"metrics":[{"histogram":{"dataPoints":[{"bucketCounts":[1` + strings.Repeat(",1", n) + `]}]}}]}]}]}`), true},
	} {
		said, err := Measure(c.body, c.isJSON)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		md, err := decode(c.body, c.isJSON)
		runtime.GC()
		runtime.ReadMemStats(&after)
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		// Allow a few kilobytes for the test's own allocations.
		if kept := int64(after.HeapAlloc) - int64(before.HeapAlloc); kept > said+64<<10 {
			t.Errorf("%s: %d bytes become %d, said %d", name, len(c.body), kept, said)
		}
		runtime.KeepAlive(md)
	}
}

// A body of a few megabytes can nest a million levels deep, and decoding it would overflow the
// stack.
func TestDeeplyNestedBodiesAreRefused(t *testing.T) {
	deep := func(n int) []byte {
		fields := []protowire.Number{}
		for range n {
			fields = append(fields, 1, 5)
		}
		return within(nil, append(fields, 2, 7, 1, 5, 2, 2, 1)...)
	}
	if _, err := Measure(deep(20), false); err != nil {
		t.Errorf("20 lists in lists: %v", err)
	}
	if _, err := Measure(deep(2000), false); !errors.Is(err, wire.ErrFraming) {
		t.Errorf("2000 lists in lists: %v", err)
	}
	text := strings.Repeat(`{"kvlistValue":{"values":[`, 9000) + strings.Repeat(`]}}`, 9000)
	if _, err := Measure([]byte(text), true); !errors.Is(err, wire.ErrFraming) {
		t.Errorf("JSON: %v", err)
	}
}

func TestMeasureIgnoresTheContentOfStrings(t *testing.T) {
	plain, _ := Measure([]byte(`{"a":"xxxxxxxxx"}`), true)
	tricky, err := Measure([]byte(`{"a":"{[,\"\\{,"}`), true)
	if plain != tricky || err != nil {
		t.Errorf("%d, %d, %v", plain, tricky, err)
	}
}

func FuzzLay(f *testing.F) {
	for _, md := range fuzzed() {
		f.Add(encoded(f, md, false))
	}
	f.Add(ambiguousMetric())
	var b wire.Batch
	f.Fuzz(func(t *testing.T, body []byte) { checkLaid(t, body, false, &b) })
}

func FuzzLayJSON(f *testing.F) {
	for _, md := range fuzzed() {
		f.Add(encoded(f, md, true))
	}
	var b wire.Batch
	f.Fuzz(func(t *testing.T, body []byte) { checkLaid(t, body, true, &b) })
}

// ambiguousMetric returns a request whose metric is first a gauge and then a sum, with a
// temporality wider than 32 bits. The fuzzer rarely finds this input by itself.
func ambiguousMetric() []byte {
	when := protowire.AppendFixed64(protowire.AppendTag(nil, 3, protowire.Fixed64Type), uint64(stamp(at)))
	point := within(protowire.AppendFixed64(protowire.AppendTag(when, 6, protowire.Fixed64Type), 3), 1)
	temporality := protowire.AppendVarint(protowire.AppendTag(nil, 2, protowire.VarintType), 1<<32|2)
	return within(slices.Concat(within([]byte("m"), 1), within(point, 5), within(append(point, temporality...), 7)), 2, 2, 1)
}

// fuzzed returns the seed corpus of the fuzz targets. It has one request for each metric of
// everything(), because small requests run ten times faster; the fuzzer's mutations recombine them.
func fuzzed() []pmetric.Metrics {
	md, ms := scopeOf("service.name", "shop", "host.arch", "arm64")
	exponentialOf(ms, "exponential", 25)
	gauge(ms, "a", at-1_000_000, 1, "x", "y").Attributes().PutEmptyMap("map").PutEmptySlice("list").AppendEmpty().SetEmptyBytes().FromRaw([]byte{1})
	all := []pmetric.Metrics{md}
	metrics := everything().ResourceMetrics().At(0).ScopeMetrics().At(0).Metrics()
	for i := range metrics.Len() {
		one, ms := scopeOf("service.name", "shop", "service.instance.id", "i-1", "zone", "b")
		metrics.At(i).CopyTo(ms.AppendEmpty())
		all = append(all, one)
	}
	return all
}

// checkLaid checks that every data point of a request is accounted for. It reuses the batch, as a
// node does.
func checkLaid(t *testing.T, body []byte, isJSON bool, b *wire.Batch) {
	t.Helper()
	if size, err := Measure(body, isJSON); err != nil || size > 1<<24 {
		return
	}
	b.Reset()
	lim := testLimits
	lim.Bytes = 1 << 22
	points, _, err := Lay(t.Context(), body, isJSON, Promoted{}, lim, b)
	if err != nil {
		return
	}
	readAll(t, b, reading{
		float: func(labels.Labels, int64, float64) {},
		native: func(ls labels.Labels, _ int64, h *histogram.Histogram, fh *histogram.FloatHistogram) {
			if h != nil && h.Validate() != nil || fh != nil && fh.Validate() != nil {
				t.Errorf("%s: a histogram that Prometheus refuses: %v%v", ls, h, fh)
			}
		},
		exemplar: func(_, _ labels.Labels, _ int64, _ float64) {},
	})
	if points.Rejected() > points.Total {
		t.Errorf("%d of %d data points rejected", points.Rejected(), points.Total)
	}
	if len(points.of) != b.Items() {
		t.Errorf("%d samples and exemplars, of %d is known whose they are", b.Items(), len(points.of))
	}
	for i := range points.of {
		points.Refuse(i)
	}
	if points.Rejected() != points.Total { // every OTLP data point must map to at least one stored or refused sample
		t.Errorf("%d of %d data points have a sample", points.Rejected(), points.Total)
	}
}
