package otlp

import (
	"fmt"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pmetric"

	"github.com/muster-metrics/muster/ingest/wire"
)

func addScope(md pmetric.Metrics, name string) pmetric.ScopeMetrics {
	sm := md.ResourceMetrics().At(0).ScopeMetrics().AppendEmpty()
	sm.Scope().SetName(name)
	return sm
}

func TestOnlyScopesThatShareASeriesAreReported(t *testing.T) {
	md, _ := scopeOf("service.name", "shop", "os.type", "linux")
	for i := range 200 {
		name := fmt.Sprint("library", i)
		ms := addScope(md, name).Metrics()
		gauge(ms, "too_old", 1, 1)
		classic(ms, name+".duration", 3)
		quantiles(ms, name+".pause", 2)
		gauge(ms, "db.calls", at, 1, "library", name)
	}
	gauge(addScope(md, "library7").Metrics(), "db.calls", at+1, 1, "library", "library7")
	p := mustLay(t, md).points
	require.Empty(t, p.MergedScopes+p.Delta)

	for _, differ := range []func(pmetric.ScopeMetrics){
		func(sm pmetric.ScopeMetrics) { sm.Scope().SetName("other") },
		func(sm pmetric.ScopeMetrics) { sm.Scope().SetVersion("2") },
		func(sm pmetric.ScopeMetrics) { sm.Scope().Attributes().PutInt("pool", 2) },
	} {
		more := pmetric.NewMetrics()
		md.CopyTo(more)
		sm := addScope(more, "library7")
		differ(sm)
		gauge(sm.Metrics(), "db_calls", at+2, 1, "library", "library7")
		require.Equal(t, "db_calls", mustLay(t, more).points.MergedScopes)
	}
}

func TestPromotedScopesBecomeLabels(t *testing.T) {
	md, _ := scopeOf()
	sm := addScope(md, "cache")
	sm.SetSchemaUrl("u")
	sm.Scope().SetVersion("1")
	sm.Scope().Attributes().PutStr("pool.id", "p")
	gauge(sm.Metrics(), "m", at, 1)
	gauge(addScope(md, strings.Repeat("x", wire.MaxLabelBytes+1)).Metrics(), "m", at, 1)
	gauge(addScope(md, "db").Metrics(), "m", at, 1)
	var b wire.Batch
	p, _, err := Lay(t.Context(), encoded(t, md, false), false, Promoted{Scopes: true}, testLimits, &b)
	require.NoError(t, err)
	var series []string
	readAll(t, &b, reading{float: func(ls labels.Labels, _ int64, _ float64) { series = append(series, ls.String()) }})
	require.Equal(t, []string{
		`{__name__="m", otel_scope_name="cache", otel_scope_pool_id="p", otel_scope_schema_url="u", otel_scope_version="1"}`,
		`{__name__="m", otel_scope_name="db"}`,
	}, series)
	require.Equal(t, 1, p.Rejected())
	require.Empty(t, p.MergedScopes)
}

func TestDeltasAreReported(t *testing.T) {
	const delta = pmetric.AggregationTemporalityDelta
	for want, add := range map[string]func(pmetric.MetricSlice){
		"":        func(ms pmetric.MetricSlice) { counter(ms, "empty", delta) },
		"sum":     func(ms pmetric.MetricSlice) { counter(ms, "sum", delta, 1) },
		"classic": func(ms pmetric.MetricSlice) { classic(ms, "classic", 1).SetAggregationTemporality(delta) },
		"native": func(ms pmetric.MetricSlice) {
			h := named(ms, "native", "").SetEmptyExponentialHistogram()
			h.SetAggregationTemporality(delta)
			h.DataPoints().AppendEmpty().SetTimestamp(stamp(at))
		},
	} {
		md, ms := scopeOf()
		counter(ms, "ordinary", pmetric.AggregationTemporalityCumulative, 1)
		add(ms)
		require.Equal(t, want, mustLay(t, md).points.Delta)
	}
	long := exampleName(strings.Repeat("€", 1000))
	require.True(t, utf8.ValidString(long) && len(long) <= 100)
}
