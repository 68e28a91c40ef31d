package arrivals

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// A bed has the tenant a, whose writes reach the reader only through a third node.
type bed struct {
	t              *testing.T
	control        *statetest.Cluster
	dir            string
	writer, reader *Tracker
}

func withBed(t *testing.T, test func(*testing.T, *bed)) {
	testkit.Bubble(t, func(t *testing.T) {
		b := &bed{t: t, control: statetest.New(t, time.Now, nil), dir: t.TempDir()}
		b.control.Apply(&clusterpb.PutTenant{Id: "a"})
		b.reader = b.start("reader", nil)
		b.writer = b.start("writer", b.start("between", b.reader))
		test(t, b)
	})
}

func (b *bed) start(name string, peer *Tracker) *Tracker {
	tracker := New(Config{State: b.control.State, Now: time.Now, File: filepath.Join(b.dir, name), Log: slog.New(slog.DiscardHandler)})
	if peer != nil {
		tracker.ask = func(_ context.Context, m message) []message { return []message{peer.respond(m)} }
	}
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(b.t, tracker.Run(b.t.Context())) })
	b.t.Cleanup(running.Wait)
	time.Sleep(time.Millisecond)
	return tracker
}

func (b *bed) status() Status {
	return b.reader.Of("a", b.control.State().Tenant("a").GetIncarnation())
}

func (b *bed) hasGap() bool { return b.status().Gap.Lasts(time.Now()) }

// send writes once per interval for each age, and reports whether the reader has seen a gap at any time.
func (b *bed) send(length, interval time.Duration, ages ...time.Duration) (gap bool) {
	for elapsed := time.Duration(0); elapsed < length; elapsed += time.Second {
		for _, age := range ages {
			if elapsed%interval == 0 {
				b.writer.Stored("a", time.Now().Add(-age).UnixMilli())
			}
		}
		time.Sleep(time.Second)
		gap = gap || b.hasGap()
	}
	return gap
}

func TestASteadySenderHasAGapOnlyAfterItStops(t *testing.T) {
	for _, interval := range []time.Duration{time.Second, 15 * time.Second, time.Minute, 5 * time.Minute} {
		for _, age := range []time.Duration{-time.Minute, 5 * time.Second, 40 * time.Second} {
			withBed(t, func(t *testing.T, b *bed) {
				require.False(t, b.send(time.Minute+4*interval, interval, age), "%s, %s", interval, age)
				time.Sleep(interval + 20*time.Second)
				require.True(t, b.hasGap(), "%s, %s", interval, age)
			})
		}
	}
}

func TestOccasionalWritesAndBackfillsAreNotSteady(t *testing.T) {
	for name, send := range map[string]func(*bed){
		"a burst":    func(b *bed) { b.send(10*time.Second, time.Second, 0) },
		"a cron job": func(b *bed) { b.send(time.Hour, 15*time.Minute, 0) },
		"a backfill": func(b *bed) { b.send(2*time.Minute, time.Second, time.Hour) },
	} {
		withBed(t, func(t *testing.T, b *bed) {
			send(b)
			require.False(t, b.send(time.Hour, time.Hour), name)
			require.Empty(t, b.reader.Stopped(), name)
		})
	}
}

func TestAGapIncludesItsBacklogAndTeachesNothing(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		require.False(t, b.send(time.Minute, time.Second, 0, 3*time.Minute), "one late sender among several")
		for range 2 {
			stopped := time.Now()
			time.Sleep(7 * time.Minute)
			b.send(3*time.Minute, time.Second, 6*time.Minute)
			b.send(time.Minute, time.Second, 0, 2*time.Minute)
			require.True(t, b.hasGap())
			require.WithinDuration(t, stopped, b.status().Gap.From.Time(), time.Second)
			b.send(80*time.Second, time.Second, 0, 2*time.Minute)
			require.False(t, b.send(time.Minute, time.Second, 0, 2*time.Minute))
			require.Less(t, b.status().UsualLag, 10*time.Second)
		}
	})
}

func TestRetriesExtendOneDeferral(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		began := time.Now()
		for range 3 {
			b.writer.Deferred("a")
			time.Sleep(MaxBackoff)
		}
		require.WithinDuration(t, began, b.status().Deferred.From.Time(), roundLength)
		require.True(t, b.status().Deferred.Lasts(began.Add(2*MaxBackoff)))
		require.False(t, b.status().Deferred.Lasts(time.Now()))
	})
}

func TestAStoppedTenantIsReportedForADay(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.sendForADay()
		time.Sleep(4 * time.Minute)
		require.Empty(t, b.reader.Stopped())
		time.Sleep(2 * time.Minute)
		require.Equal(t, 1, testutil.CollectAndCount(b.reader))
		require.Contains(t, b.start("reader", nil).Stopped(), "a", "after a restart")
		require.Contains(t, b.start("joined", b.reader).Stopped(), "a", "on a new node")
		b.control.Apply(&clusterpb.PutTenant{Id: "a", State: clusterpb.TenantState_TENANT_SUSPENDED})
		require.Empty(t, b.reader.Stopped())
		b.control.Apply(&clusterpb.PutTenant{Id: "a", State: clusterpb.TenantState_TENANT_ACTIVE})
		time.Sleep(23 * time.Hour)
		require.Contains(t, b.reader.Stopped(), "a")
		time.Sleep(time.Hour)
		require.Empty(t, b.reader.export(true))
	})
}
