package otlp

import (
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/wire"
)

func TestResourcesAreKeptApartOrReported(t *testing.T) {
	// Attributes are written as names and values, separated by spaces.
	for name, c := range map[string]struct{ resource, point, promoted, series, unpromoted string }{
		"a host":                  {resource: "host.name web1", series: `{__name__="m"}`, unpromoted: "host.name"},
		"a promoted host":         {resource: "host.name web1 os.type linux", promoted: "host.name absent", series: `{__name__="m", host_name="web1"}`},
		"a service on a host":     {resource: "service.name shop host.name web1", series: `{__name__="m", job="shop"}`, unpromoted: "host.name"},
		"an instance":             {resource: "service.instance.id 7 host.name web1", series: `{__name__="m", instance="7"}`},
		"an empty instance":       {resource: "host.name web1 service.instance.id ", series: `{__name__="m"}`, unpromoted: "host.name"},
		"an empty host":           {resource: "host.name ", series: `{__name__="m"}`},
		"no distinguishing name":  {resource: "service.name shop service.version 1", series: `{__name__="m", job="shop"}`},
		"a pod":                   {resource: "k8s.pod.name p container.id c", series: `{__name__="m"}`, unpromoted: "container.id k8s.pod.name"},
		"processes of one host":   {resource: "host.name web1 process.pid 7", promoted: "host.name", series: `{__name__="m", host_name="web1"}`, unpromoted: "process.pid"},
		"copied to the point":     {resource: "host.name web1", point: "host.name web1", series: `{__name__="m", host_name="web1"}`},
		"copied as a label":       {resource: "host.name web1", point: "host_name web1", series: `{__name__="m", host_name="web1"}`},
		"the point names another": {resource: "host.name web1", point: "host.name db", series: `{__name__="m", host_name="db"}`, unpromoted: "host.name"},
		"invalid":                 {resource: ".. x host.name web1", series: `{__name__="m"}`, unpromoted: "host.name"},
		"invalid and promoted":    {resource: ".. x host.name web1", promoted: "host.name", series: `{__name__="m", host_name="web1"}`},
	} {
		t.Run(name, func(t *testing.T) {
			md, ms := scopeOf(strings.Split(c.resource, " ")...)
			gauge(ms, "m", at, 1, strings.Fields(c.point)...)
			md.ResourceMetrics().At(0).CopyTo(md.ResourceMetrics().AppendEmpty())
			var b wire.Batch
			p, _, err := Lay(t.Context(), encoded(t, md, false), false, Promoted{Attributes: strings.Fields(c.promoted)}, testLimits, &b)
			require.NoError(t, err)
			var series []string
			readAll(t, &b, reading{float: func(ls labels.Labels, _ int64, _ float64) {
				if ls.Get("__name__") == "m" {
					series = append(series, ls.String())
				}
			}})
			require.Equal(t, []string{c.series, c.series}, series)
			require.Equal(t, c.unpromoted, strings.Join(p.Unpromoted, " "))
		})
	}
}

func TestEveryStoredDataPointMustRepeatTheAttribute(t *testing.T) {
	md, ms := scopeOf("host.name", "web1")
	gauge(ms, "copied", at, 1, "host.name", "web1")
	gauge(ms, "too_old", 1, 1)
	require.Empty(t, mustLay(t, md).points.Unpromoted)
	gauge(ms, "plain", at, 1)
	require.Equal(t, []string{"host.name"}, mustLay(t, md).points.Unpromoted)
}
