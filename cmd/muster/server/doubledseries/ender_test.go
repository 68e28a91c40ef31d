package doubledseries

import (
	"context"
	"log/slog"
	"math"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ingest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

// fixture runs an Ender on a real TSDB with the tenant a, and records the stale markers.
type fixture struct {
	*apitest.Cluster
	node  *apitest.Node
	key   tsdb.Key
	ender *Ender

	mu      sync.Mutex
	markers map[string]int64 // timestamps of the written stale markers, by metric name
	largest int              // largest number of stale markers in one write
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{Cluster: apitest.New(t, time.Now, 1), markers: map[string]int64{}}
	f.node = f.Start("n1", tsdb.Config{})
	f.key = f.AddTenant("a")
	f.ender = New(Config{
		State: f.State, Now: time.Now, Data: f.node.DB, Log: slog.New(slog.DiscardHandler),
		EndSeries: func(_ context.Context, _ string, ends []ingest.SeriesEnd) error {
			f.mu.Lock()
			defer f.mu.Unlock()
			f.largest = max(f.largest, len(ends))
			for _, e := range ends {
				f.markers[e.Labels.Get("__name__")] = e.At
			}
			return nil
		},
	})
	go func() { _ = f.ender.Run(t.Context()) }()
	return f
}

// setHA changes the tenant's HA options and returns the time of the change in Unix milliseconds.
func (f *fixture) setHA(o *clusterpb.HAOptions) int64 {
	old := f.State()
	f.Apply(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Ha: o}})
	f.ender.Observe(consensus.Change{Old: old, New: f.State(), Keys: state.ChangedKeys{Tenants: []string{"a"}}})
	return time.Now().UnixMilli()
}

var haLabels = []string{"__replica__", "r1", "cluster", "c"}

func (f *fixture) write(name string, v float64, ls ...string) {
	f.node.Write(f.key, apitest.Series{
		Labels: labels.FromStrings(append([]string{"__name__", name}, ls...)...), Samples: []apitest.Sample{{T: time.Now().UnixMilli(), V: v}},
	})
}

// markersDuring waits for the duration d and returns the stale markers written since the previous
// call.
func (f *fixture) markersDuring(d time.Duration) map[string]int64 {
	time.Sleep(d)
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	out := f.markers
	f.markers = map[string]int64{}
	return out
}

func TestOnlyVisibleSeriesWithTheHALabelsAreEnded(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		f := newFixture(t)
		f.write("expired", 1, haLabels...)
		time.Sleep(lookback + time.Minute)
		f.write("doubled", 1, haLabels...)
		f.write("stale", math.Float64frombits(value.StaleNaN), haLabels...)
		f.write("no_replica", 1, "cluster", "c")
		f.write("no_cluster", 1, "__replica__", "r1")
		time.Sleep(time.Second)
		at := f.setHA(&clusterpb.HAOptions{})
		require.Empty(t, f.markersDuring(firstPassDelay/2))
		require.Equal(t, map[string]int64{"doubled": at}, f.markersDuring(firstPassDelay))

		// The second pass writes a stale marker for a series that a lagging node wrote after HA
		// deduplication was enabled.
		f.write("late", 1, haLabels...)
		written := time.Now().UnixMilli()
		require.Equal(t, written+1, f.markersDuring(secondPassDelay + time.Second)["late"])
		require.Empty(t, f.markersDuring(time.Minute), "there is no third pass")
	})
}

func TestSeriesAreEndedOnlyIfTheHALabelsChange(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		f := newFixture(t)
		f.write("doubled", 1, haLabels...)
		f.setHA(&clusterpb.HAOptions{})
		f.setHA(nil)
		require.Empty(t, f.markersDuring(time.Minute), "deduplication was disabled again")

		f.setHA(&clusterpb.HAOptions{})
		require.Contains(t, f.markersDuring(time.Minute), "doubled")
		f.setHA(&clusterpb.HAOptions{MaxGroups: new(int64(5))})
		require.Empty(t, f.markersDuring(time.Minute), "the labels are unchanged")

		f.write("other", 1, "pod", "p1", "cluster", "c")
		at := f.setHA(&clusterpb.HAOptions{ReplicaLabel: new("pod")})
		require.Equal(t, map[string]int64{"other": at + 1}, f.markersDuring(time.Minute))
	})
}

func TestARestartDoesNotEndSeriesAgain(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		f := newFixture(t)
		f.setHA(&clusterpb.HAOptions{})
		f.markersDuring(2 * lookback)
		f.write("recent", 1, haLabels...)
		f.ender.Observe(consensus.Change{New: f.State()})
		require.Empty(t, f.markersDuring(time.Minute))
	})
}

func TestMarkersAreWrittenInBatches(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		f := newFixture(t)
		for i := range markersPerWrite + 1 {
			f.write("m"+strconv.Itoa(i), 1, haLabels...)
		}
		f.setHA(&clusterpb.HAOptions{})
		require.Len(t, f.markersDuring(time.Minute), markersPerWrite+1)
		require.Equal(t, markersPerWrite, f.largest)
	})
}

func TestAScheduledPassIsDroppedIfTheTenantIsRecreated(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		f := newFixture(t)
		f.write("doubled", 1, haLabels...)
		f.setHA(&clusterpb.HAOptions{})
		f.Apply(&clusterpb.DeleteTenant{Id: "a", Now: true}, &clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Ha: &clusterpb.HAOptions{}}})
		require.Empty(t, f.markersDuring(time.Minute), "markers would copy the deleted tenant's series to the new tenant")
	})
}
