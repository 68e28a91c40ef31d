package diff

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// recentHead returns a DB with n series in its head, and the minutes of their samples.
func recentHead(t *testing.T, n int) (*tsdb.DB, Minutes) {
	t.Helper()
	db, all, at := openDB(t, t.TempDir()), make([]one, n), time.Now().Add(-time.Minute)
	for s := range all {
		all[s] = one{series: s, t: at.UnixMilli() + int64(s%2)}
	}
	store(t, db, all)
	return db, minutesFrom(at.Add(-time.Minute), 3)
}

// Writes wait for memory relief, and queries for an eviction.
func TestARepairDoesNotYieldWhileACompactionWaitsForIt(t *testing.T) {
	for name, compact := range map[string]func(*testing.T, *tsdb.DB){
		"relief": func(t *testing.T, db *tsdb.DB) { assert.Positive(t, db.Relief().CompactInOrder(t.Context(), 1)) },
		"eviction": func(t *testing.T, db *tsdb.DB) {
			_, err := db.EvictMoved(t.Context(), acme, 0, func(hash uint64) bool { return hash%2 == 0 })
			assert.NoError(t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			db, in := recentHead(t, 100)
			mint, maxt := in.Range()
			q, err := db.RepairQuerier(acme, mint, maxt)
			require.NoError(t, err)
			var compaction sync.WaitGroup
			defer compaction.Wait()
			compaction.Go(func() { compact(t, db) })
			testkit.Until(t, "repairs hurry", pace.IsHurrying)
			require.NoError(t, q.Close())
			testkit.Until(t, "repairs yield again", func() bool { return !pace.IsHurrying() })
		})
	}
}

// The probe of each poll requests no slots, and a copy target may request a few of them.
func TestSkippingHeadSeriesReportsProgressAndCanBeCanceled(t *testing.T) {
	const series = 20_000
	db, in := recentHead(t, series)
	mint, maxt := in.Range()
	q, err := db.RepairQuerier(acme, mint, maxt)
	require.NoError(t, err)
	defer q.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	skipped, unreported, longest := 0, 0, 0
	none := func(uint64) bool {
		skipped++
		unreported++
		longest = max(longest, unreported)
		if skipped == series/2 {
			cancel()
		}
		return false
	}
	ctx = tsdb.WithHashFilter(pace.WithProgress(ctx, func() { unreported = 0 }), none)
	_, err = DigestOf(ctx, Series(ctx, q, in), in, none)
	require.Less(t, longest, series/4, "series between two steps of the throttle; the digest's error is %v", err)
	require.ErrorIs(t, err, context.Canceled)
}
