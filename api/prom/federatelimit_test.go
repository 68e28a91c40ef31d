package prom

import (
	"net/http"
	"strconv"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

func TestFederationCountsASeriesOnceIfSeveralSelectorsMatchIt(t *testing.T) {
	const count = 800
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3)
		key := b.AddTenant("a")
		series := make([]apitest.Series, count)
		for i := range series {
			series[i] = apitest.Series{Labels: labels.FromStrings("__name__", "m", "i", strconv.Itoa(i), "job", "api"), Samples: []apitest.Sample{{T: ms(0), V: 1}}}
		}
		for _, m := range b.members {
			m.Write(key, series...)
		}
		settings := state.DefaultSettings()
		settings.QuerySamples = new(int64(count * 3 / 2))
		b.Apply(&clusterpb.PutSettings{Settings: settings})
		h := b.members[0].api.Tenant("a")
		require.Equal(t, http.StatusOK, federateFrom(t, h, "", "m").Code)
		w := federateFrom(t, h, "", "m", `{job="api"}`)
		require.Equal(t, http.StatusOK, w.Code, w.Body.String())
	})
}
