package prom

import (
	"fmt"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

func (m *member) countSeries(t testing.TB, selectors ...string) (map[string]int64, error) {
	sets, err := m.api.parser.ParseMetricSelectors(selectors)
	require.NoError(t, err)
	counts, warnings, err := m.api.CountSeries(t.Context(), "a", sets, state.DeletionStart, ms(0), func(series labels.Labels) string { return series.Get("__name__") })
	require.Empty(t, warnings)
	return counts, err
}

func TestCountSeriesCountsEachSeriesOnceOrFails(t *testing.T) {
	inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
		b := newCluster(t, 5, apitest.NewGateway(t, blockOf("a", "n1", seriesAt("job 0", 20*oneDay), seriesAt("gone y", 20*oneDay))))
		key := b.AddTenant("a")
		for i := range 30 {
			b.write(key, labels.FromStrings("__name__", []string{"m", "n", "other"}[i%3], "job", fmt.Sprint(i)), sample{ms(0), 1})
		}
		for _, m := range b.members {
			counts, err := m.countSeries(t, "m", `{__name__=~"m|n"}`)
			require.NoError(t, err)
			require.Equal(t, map[string]int64{"m": 11, "n": 10}, counts)
		}
		for _, m := range b.members[1:] {
			m.Stop()
		}
		_, err := b.members[0].countSeries(t, "m")
		require.ErrorContains(t, err, "incomplete")
	})
}

// BenchmarkCountAMillionSeries lets a query use 64 MiB. Half of the series are on another member.
func BenchmarkCountAMillionSeries(b *testing.B) {
	c := newTestCluster(b, 2, 2, func(c *Config) {
		c.Memory = fixedMemory(256 << 20)
		c.Local.LimitMemory(c.Memory)
	})
	key := c.AddTenant("a")
	for i := range 1000 {
		batch := make([]apitest.Series, 1000)
		for k := range batch {
			batch[k] = apitest.Series{Labels: labels.FromStrings("__name__", "m", "pod", fmt.Sprint(i), "user", fmt.Sprint(k)), Samples: []apitest.Sample{{T: ms(0)}}}
		}
		c.members[i%2].Write(key, batch...)
	}
	for b.Loop() {
		counts, err := c.members[0].countSeries(b, "m")
		require.NoError(b, err)
		require.EqualValues(b, 1_000_000, counts["m"])
	}
}
