package otlp

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/wire"
)

// Two hosts probe the same database, and name it in the data point's host.name.
func TestPromotingAnAttributeThatDataPointsOverrideKeepsResourcesApartOrReported(t *testing.T) {
	series, reported := map[string]bool{}, false
	for _, host := range []string{"web1", "web2"} {
		md, ms := scopeOf("host.name", host)
		gauge(ms, "m", at, 1, "host.name", "db")
		var b wire.Batch
		p, _, err := Lay(t.Context(), encoded(t, md, false), false, Promoted{Attributes: []string{"host.name"}}, testLimits, &b)
		require.NoError(t, err)
		readAll(t, &b, reading{float: func(ls labels.Labels, _ int64, _ float64) {
			if ls.Get("__name__") == "m" {
				series[ls.String()] = true
			}
		}})
		reported = reported || len(p.Overridden) > 0
	}
	require.True(t, len(series) == 2 || reported, "both hosts write to %v without a warning", series)
}
