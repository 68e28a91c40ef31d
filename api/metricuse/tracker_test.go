package metricuse

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

type trackedCluster struct {
	*statetest.Cluster
	now time.Time
	cfg Config
	key tsdb.Key
}

func newTrackedCluster(t *testing.T) *trackedCluster {
	c := &trackedCluster{now: time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)}
	now := func() time.Time { return c.now }
	c.Cluster = statetest.New(t, now, nil)
	c.Join("n2")
	c.key = tsdb.Key{Tenant: "a", Incarnation: c.PutTenant("a")}
	c.cfg = Config{State: c.State, Now: now, File: filepath.Join(t.TempDir(), "uses.json"), Log: slog.New(slog.DiscardHandler)}
	return c
}

func (c *trackedCluster) startTracker() *Tracker {
	tracker := New(c.cfg)
	tracker.load()
	return tracker
}

func nameSelector(name string) []*labels.Matcher {
	return []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "__name__", name)}
}

func TestUsesOutlastARestartButNotAMembersDeparture(t *testing.T) {
	c := newTrackedCluster(t)
	tracker, began := c.startTracker(), c.now.UnixMilli()
	tracker.Note(c.key, nameSelector("up"))
	require.NoError(t, tracker.save())
	c.now = c.now.Add(48 * time.Hour)
	got := c.startTracker().Of(c.State().Tenant("a"))
	require.Equal(t, began, got.SinceMs)
	require.Equal(t, map[string]Day{"up": DayOf(began)}, got.Names)

	c.Apply(&clusterpb.RemoveMember{Name: "n2", Force: true})
	require.Equal(t, c.now.UnixMilli(), c.startTracker().Of(c.State().Tenant("a")).SinceMs)
}

func TestTooManySelectorsShortenTheTrackedTimeOfOnlyTheirTenant(t *testing.T) {
	c := newTrackedCluster(t)
	c.PutTenant("b")
	tracker, began := c.startTracker(), c.now.UnixMilli()
	for i := range 20_000 {
		tracker.Note(c.key, nameSelector(fmt.Sprint("an_ordinary_metric_name_total_", i)))
	}
	require.Equal(t, began, tracker.Of(c.State().Tenant("a")).SinceMs)
	for i := range 1000 {
		tracker.Note(c.key, []*labels.Matcher{labels.MustNewMatcher(labels.MatchRegexp, "__name__", fmt.Sprint(i, ".*"))})
	}
	require.LessOrEqual(t, tracker.bytes, maxTenantBytes)
	require.Equal(t, DayOf(began).EndMs(), tracker.Of(c.State().Tenant("a")).SinceMs, "the tracking resumes tomorrow")
	require.Equal(t, began, tracker.Of(c.State().Tenant("b")).SinceMs)
}

func TestTheTrackedTimeBeginsAfterAPauseOfAllMembers(t *testing.T) {
	paused := func(pauses ...Pause) *Record { return &Record{SinceMs: 1, Pauses: pauses} }
	for want, members := range map[int64][]*Record{
		20: {paused(Pause{10, 20})},
		18: {paused(Pause{10, 20}, Pause{30, 40}), paused(Pause{5, 18}), paused(Pause{12, 25})},
		1:  {paused(Pause{10, 20}), paused(Pause{20, 30})},
	} {
		require.Equal(t, want, Combine(members).SinceMs)
	}
	require.EqualValues(t, 1, Combine([]*Record{paused(Pause{10, 20}), paused(), nil}).SinceMs)
}

func TestOnlyALongTimeWithoutARecordIsAPause(t *testing.T) {
	c := newTrackedCluster(t)
	restartAfter := func(d time.Duration) *Record {
		c.now = c.now.Add(d)
		tracker := c.startTracker()
		require.NoError(t, tracker.save())
		return tracker.Of(c.State().Tenant("a"))
	}
	for range 10 {
		require.Empty(t, restartAfter(30*time.Minute).Pauses)
	}
	stopped := c.now.UnixMilli()
	first := Pause{stopped, stopped + 2*minPauseMs}
	require.Equal(t, []Pause{first}, restartAfter(2*time.Hour).Pauses)
	require.Equal(t, []Pause{first}, restartAfter(time.Minute).Pauses)
	for range maxPauses {
		restartAfter(2 * time.Hour)
	}
	got := restartAfter(0)
	require.Len(t, got.Pauses, maxPauses)
	require.Equal(t, first.EndMs, got.SinceMs)
}
