package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/histogram"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/agent"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	sdk "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	"go.opentelemetry.io/otel/sdk/resource"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// dated is a float or histogram sample with the start timestamp of its series.
type dated struct {
	native
	v     float64
	start int64
}

// lives returns six scrapes of n series from a simulated process that restarts after
// the third scrape, which gives its series a new start timestamp.
func lives(name string, n int, at int64, of func(s *dated, seen int)) [][]dated {
	rounds := make([][]dated, 6)
	for k := range rounds {
		start, seen := at-30_000, k
		if k >= 3 {
			start, seen = at+2500, k-3
		}
		for i, s := range batch(name, n, at+int64(k)*1000) {
			one := dated{native: native{labels: s.labels, t: s.t}, start: start}
			of(&one, i+seen)
			rounds[k] = append(rounds[k], one)
		}
	}
	return rounds
}

// withZeroes adds the expected zero sample at each start timestamp of the given series.
func withZeroes(rounds [][]dated) [][]dated {
	var out [][]dated
	for k, round := range rounds {
		if k%3 == 0 {
			var zeroes []dated
			for _, s := range round {
				s.t, s.v = s.start, 0
				if s.h != nil {
					s.h = &histogram.Histogram{Schema: s.h.Schema, ZeroThreshold: s.h.ZeroThreshold, CustomValues: s.h.CustomValues}
				}
				if s.fh != nil {
					s.fh = &histogram.FloatHistogram{Schema: s.fh.Schema, ZeroThreshold: s.fh.ZeroThreshold, CustomValues: s.fh.CustomValues}
				}
				zeroes = append(zeroes, s)
			}
			out = append(out, zeroes)
		}
		out = append(out, round)
	}
	return out
}

func floatsOf(rounds [][]dated) [][]sample {
	out := make([][]sample, len(rounds))
	for k, round := range rounds {
		for _, s := range round {
			out[k] = append(out[k], sample{s.labels, s.t, s.v})
		}
	}
	return out
}

func nativesOf(rounds [][]dated) [][]native {
	out := make([][]native, len(rounds))
	for k, round := range rounds {
		for _, s := range round {
			out[k] = append(out[k], s.native)
		}
	}
	return out
}

// prometheusSendsDated makes a Prometheus agent send the samples with remote write 2.0.
func (b *bed) prometheusSendsDated(i int, tenant, kind string, rounds [][]dated) {
	b.t.Helper()
	b.prometheusLogs(i, tenant, "io.prometheus.write.v2.Request", kind, len(rounds), func(db *agent.DB, k int) int {
		app := db.AppenderV2(b.t.Context())
		for _, s := range rounds[k] {
			_, err := app.Append(0, s.labels, s.start, s.t, s.v, s.h, s.fh, promstorage.AOptions{})
			require.NoError(b.t, err)
		}
		require.NoError(b.t, app.Commit())
		return len(rounds[k])
	})
}

// repeatsDated simulates retries: it resends each batch of samples, with their start timestamps,
// through the next node in turn.
func (b *bed) repeatsDated(tenant string, rounds [][]dated) {
	b.t.Helper()
	for k, round := range rounds {
		table, req := writev2.NewSymbolTable(), &writev2.Request{}
		for _, s := range round {
			one := writev2.TimeSeries{LabelsRefs: table.SymbolizeLabels(s.labels, nil)}
			switch {
			case s.h != nil:
				one.Histograms = []writev2.Histogram{writev2.FromIntHistogram(s.start, s.t, s.h)}
			case s.fh != nil:
				one.Histograms = []writev2.Histogram{writev2.FromFloatHistogram(s.start, s.t, s.fh)}
			default:
				one.Samples = []writev2.Sample{{Value: s.v, Timestamp: s.t, StartTimestamp: s.start}}
			}
			req.Timeseries = append(req.Timeseries, one)
		}
		req.Symbols = table.Symbols()
		raw, err := req.Marshal()
		require.NoError(b.t, err)
		testkit.Eventually(b.t, "the repeat is taken", func() error {
			status, text := b.post((k+1)%len(b.nodes), tenant, snappy.Encode(nil, raw), "Retry-Attempt", "1",
				"Content-Type", "application/x-protobuf;proto=io.prometheus.write.v2.Request", "X-Prometheus-Remote-Write-Version", "2.0.0")
			if status == 204 {
				return nil
			}
			require.NotEqual(b.t, 4, status/100, "%d %s", status, text)
			return fmt.Errorf("%d %s", status, text)
		})
	}
}

// openTelemetryCountersWereZeroWhenTheyBegan checks the zero samples that are derived from the
// OpenTelemetry SDK's start timestamps. The SDK sends start timestamps for gauges too.
func openTelemetryCountersWereZeroWhenTheyBegan(t *testing.T, b *bed) {
	b.cli(0, "tenant", "create", "counters", "--start-timestamps", "zero_samples")
	e := b.exporter(0, "counters")
	reader := sdk.NewManualReader()
	provider := sdk.NewMeterProvider(sdk.WithReader(reader), sdk.WithResource(resource.NewSchemaless(
		attribute.String("service.name", "shop"), attribute.String("service.instance.id", "i-1"), attribute.String("host.arch", "arm64"),
	)))
	meter := provider.Meter("shop")
	requests, err := meter.Int64Counter("http.requests")
	require.NoError(t, err)
	length, err := meter.Int64UpDownCounter("queue.length")
	require.NoError(t, err)
	latency, err := meter.Float64Histogram("http.latency", metric.WithUnit("s"), metric.WithExplicitBucketBoundaries(0.25, 0.5, 2))
	require.NoError(t, err)
	e.last = time.Now().UnixMilli() + 5 // the first samples must be later than the start timestamp
	for range 3 {
		for route := range 10 {
			at := metric.WithAttributes(attribute.String("http.route", fmt.Sprint("/", route)))
			requests.Add(t.Context(), int64(route), at)
			length.Add(t.Context(), 1, at)
			latency.Record(t.Context(), float64(route)/3, at)
		}
		e.export(t, reader)
	}
	require.NoError(t, provider.Shutdown(t.Context()))
	starts := map[string]time.Time{}
	for _, m := range e.sent[0].ScopeMetrics[0].Metrics {
		switch d := m.Data.(type) {
		case metricdata.Sum[int64]:
			if d.IsMonotonic {
				starts["http_requests_total"] = d.DataPoints[0].StartTime
			}
		case metricdata.Histogram[float64]:
			for _, name := range []string{"_bucket", "_count", "_sum"} {
				starts["http_latency_seconds"+name] = d.DataPoints[0].StartTime
			}
		}
	}
	require.Len(t, starts, 4)
	rounds := e.expected()
	var zeroes []sample
	for _, s := range rounds[0] {
		if start, ok := starts[s.labels.Get("__name__")]; ok {
			zeroes = append(zeroes, sample{s.labels, start.UnixMilli(), 0})
		}
	}
	b.identical("counters", append([][]sample{zeroes}, rounds...))
}
