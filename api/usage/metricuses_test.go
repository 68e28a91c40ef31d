package usage

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/metricuse"
)

func TestAMetricIsUnusedOnlyAfterATrackedDayWithoutAQuery(t *testing.T) {
	now := time.Date(2027, 1, 10, 12, 0, 0, 0, time.UTC)
	today := metricuse.DayOf(now.UnixMilli())
	unusedSince := func(trackedSince time.Time, lastQuery metricuse.Day) time.Time {
		report := Metrics{Time: now, TrackedSince: trackedSince, Metrics: []Metric{{Name: "up"}}}
		report.addUses(t.Context(), &metricuse.Record{Names: map[string]metricuse.Day{"up": lastQuery}}, nil)
		return report.Metrics[0].UnusedSince
	}
	dayAgo, weekAgo := now.AddDate(0, 0, -1), now.AddDate(0, 0, -7)
	require.Zero(t, unusedSince(time.Time{}, 0))
	require.Zero(t, unusedSince(now.Add(-9*time.Minute), 0))
	require.Zero(t, unusedSince(dayAgo.Add(time.Second), 0))
	require.Equal(t, dayAgo, unusedSince(dayAgo, 0))
	require.Zero(t, unusedSince(weekAgo, today-1))
	require.Equal(t, time.Date(2027, 1, 9, 0, 0, 0, 0, time.UTC), unusedSince(weekAgo, today-2))
	require.Equal(t, weekAgo, unusedSince(weekAgo, today-20))
}
