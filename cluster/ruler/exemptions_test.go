package ruler

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/require"
)

func TestAFailoverAtTheSeriesLimitKeepsAlerts(t *testing.T) {
	withBed(t, func(_ *testing.T, b *bed) {
		b.intercept(func(c call) error {
			for i := range c.samples {
				c.refused[i] = errors.New("series limit")
			}
			return nil
		})
		b.putRules("a", `{alert: Always, expr: vector(1), for: 6m}`)
		runUntil(8 * time.Minute)
		b.failOver()
		runUntil(18 * time.Minute)
		b.requireFiring("Always")
	})
}

func TestExemptionsAreBounded(t *testing.T) {
	var e exemptions
	allows := func(tenant, name string, i int) bool {
		return e.allow(tenant, promql.Sample{Metric: labels.FromStrings("__name__", name, "i", strconv.Itoa(i))})
	}
	require.False(t, allows("a", "recorded", 0))
	for i := range maxExempt {
		require.True(t, allows("a", forStateMetric, i))
	}
	require.False(t, allows("a", forStateMetric, maxExempt))
	require.True(t, allows("a", forStateMetric, 0))
	require.True(t, allows("b", forStateMetric, maxExempt))
	e.since = e.since.Add(-exemptionPeriod)
	require.True(t, allows("a", forStateMetric, maxExempt))
}
