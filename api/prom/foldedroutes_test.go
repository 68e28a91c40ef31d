package prom

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

func TestARuleIsFoldedOnTheMembers(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := newFoldingCluster(t, 3)
		requireRuleValue(t, RuleReads{API: b.members[0].api}, "sum(m)", 7800)
		require.Equal(t, 1.0, testutil.ToFloat64(b.members[0].api.metrics.memberFolds))
	})
}

func TestTheNewStepsOfACachedGraphAreFoldedOnTheMembers(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCachingCluster(t, 3, foldOnMembers)
		key, m := b.AddTenant("a"), b.members[0]
		for i := range 5 {
			b.writeResetting(key, labels.FromStrings("__name__", "m_total", "i", fmt.Sprint(i)), time.Minute)
		}
		m.graph("a", graphOf("sum(rate(m_total[5m]))", 5*time.Minute, 5*time.Minute))
		before := testutil.ToFloat64(m.api.metrics.memberFolds)
		_, cached := m.summarised(m.api.Tenant("a"), "query_range", graphOf("sum(rate(m_total[5m]))", 5*time.Minute, 0))
		require.Positive(t, cached)
		require.Greater(t, testutil.ToFloat64(m.api.metrics.memberFolds), before)
	})
}

func TestSeriesFromTheBucketAreFolded(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		block := blockOf("a", "receive-0")
		for i := range 40 {
			block.Series = append(block.Series, seriesAt(fmt.Sprintf("i %03d", i), 23*oneDay))
		}
		b := directCluster(t, 3, apitest.NewGateway(t, block))
		b.AddTenant("a")
		m := b.members[0]
		got, _ := m.summarised(m.api.Tenant("a"), "query_range", graphOf("sum(count_over_time(m[5d]))", time.Hour, 20*oneDay))
		require.Contains(t, got.requireComplete(t), `"40"`)
		require.Positive(t, testutil.ToFloat64(m.api.metrics.folds))
	})
}
