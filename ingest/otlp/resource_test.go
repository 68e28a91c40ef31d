package otlp

import (
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pmetric"

	"github.com/muster-metrics/muster/ingest/wire"
)

// seriesOf returns the series of a request apart from target_info, and all their results of Points.Added.
func seriesOf(t *testing.T, md pmetric.Metrics, promoted Promoted) (series []string, added string) {
	var b wire.Batch
	promoted.Renames = true
	p, _, err := Lay(t.Context(), encoded(t, md, false), false, promoted, testLimits, &b)
	require.NoError(t, err)
	readAll(t, &b, reading{float: func(ls labels.Labels, _ int64, _ float64) {
		if ls.Get("__name__") != targetInfo {
			series = append(series, ls.String())
		}
	}})
	var names []string
	for sample := range b.Samples {
		names = append(names, p.Added(sample)...)
	}
	slices.Sort(names)
	return series, strings.Join(slices.Compact(names), " ")
}

func TestResourcesAreKeptApart(t *testing.T) {
	// Attributes are written as names and values, separated by spaces.
	for name, c := range map[string]struct{ resource, point, promoted, series, added string }{
		"a host":                  {resource: "host.name web1 os.type linux", series: `host_name="web1"`, added: "host_name"},
		"a promoted host":         {resource: "host.name web1 os.type linux", promoted: "host.name absent", series: `host_name="web1"`},
		"a service on a host":     {resource: "service.name shop host.name web1", series: `host_name="web1", job="shop"`, added: "host_name"},
		"an instance":             {resource: "service.instance.id 7 host.name web1 stage prod", series: `instance="7"`},
		"an empty instance":       {resource: "host.name web1 service.instance.id ", series: `host_name="web1"`, added: "host_name"},
		"an empty host":           {resource: "service.name shop host.name ", series: `job="shop"`},
		"only descriptions":       {resource: "service.name shop service.version 1 telemetry.sdk.name go process.command_line x", series: `job="shop"`},
		"a pod":                   {resource: "k8s.pod.name p container.id c", series: `container_id="c", k8s_pod_name="p"`, added: "container_id k8s_pod_name"},
		"a database":              {resource: "postgresql.database.name x", series: `postgresql_database_name="x"`, added: "postgresql_database_name"},
		"the split label":         {resource: "service.name shop team x __name__ y", series: `job="shop", resource_team="x"`, added: "resource_team"},
		"processes of one host":   {resource: "host.name web1 process.pid 7", promoted: "host.name", series: `host_name="web1", process_pid="7"`, added: "process_pid"},
		"copied to the point":     {resource: "host.name web1", point: "host.name web1", series: `host_name="web1"`},
		"copied as a label":       {resource: "host.name web1", point: "host_name web1", series: `host_name="web1"`},
		"the point names another": {resource: "host.name web1", point: "host.name db", series: `host_name="db", resource_host_name="web1"`, added: "resource_host_name"},
		"promoted and overridden": {resource: "host.name web1", point: "host.name db", promoted: "host.name", series: `host_name="db", resource_host_name="web1"`, added: "resource_host_name"},
		"invalid":                 {resource: ".. x host.name web1", series: `host_name="web1"`, added: "host_name"},
	} {
		t.Run(name, func(t *testing.T) {
			md, ms := scopeOf(strings.Split(c.resource, " ")...)
			gauge(ms, "m", at, 1, strings.Fields(c.point)...)
			md.ResourceMetrics().At(0).CopyTo(md.ResourceMetrics().AppendEmpty())
			series, added := seriesOf(t, md, Promoted{Attributes: strings.Fields(c.promoted), Sources: true, SplitLabel: "team"})
			want := `{__name__="m", ` + c.series + "}"
			require.Equal(t, []string{want, want}, series)
			require.Equal(t, c.added, added)
		})
	}
}

func TestEachResourceOfARequestHasItsOwnLabels(t *testing.T) {
	all := pmetric.NewMetrics()
	for _, resource := range []string{"host.name a", "host.name b service.instance.id 7", "host.name c"} {
		md, ms := scopeOf(strings.Fields(resource)...)
		counter(ms, "m", pmetric.AggregationTemporalityDelta, 1)
		md.ResourceMetrics().MoveAndAppendTo(all.ResourceMetrics())
	}
	series, added := seriesOf(t, all, Promoted{Sources: true})
	require.Equal(t, "__temporality__ host_name", added)
	for i, own := range []string{`host_name="a"`, `instance="7"`, `host_name="c"`} {
		require.Contains(t, series[i], `__temporality__="delta"`)
		require.Contains(t, series[i], own)
	}
	require.NotContains(t, series[1], "host_name")

	series, added = seriesOf(t, all, Promoted{})
	require.Empty(t, added)
	require.NotRegexp(t, "temporality|host_name", series, "before cluster version 11")
}
