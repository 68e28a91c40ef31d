package tsdb

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/powercut"
)

var withFsync = []Settings{{Key: acme, Fsync: true}}

func appendOne(ctx context.Context, db *DB, name string) (Outcome, error) {
	out := make([]Outcome, 1)
	_, _, err := db.Append(ctx, acme, shareOf(series{metric(name), []sample{{start.UnixMilli(), 1}}}), false, false, out)
	return out[0], err
}

func TestFsyncedSamplesSurviveRepeatedPowerCuts(t *testing.T) {
	var disk powercut.Disk
	c, random, acked := newClock(start), rand.New(rand.NewPCG(1, 2)), map[string][]sample{}
	cfg := Config{Dir: t.TempDir(), MinFree: -1, Now: c.now, ChunkFileBytes: 1 << 16}
	for round := range 7 {
		cfg.BootID, cfg.Fsync = disk.Start()
		db := reopenDB(t, cfg)
		for name, want := range acked {
			expectHeld(t, db, fmt.Sprintf("{__name__=%q}", name), want...)
		}
		for _, g := range db.Status(acme).Gaps {
			require.True(t, g.PowerCut)
		}
		send := func(name string) (all []sample) {
			c.advance(time.Second)
			for i := range int64(300) {
				all = append(all, sample{c.now().UnixMilli() - 300 + i, random.Float64()})
			}
			mustStore(t, db, series{metric(name), all[50:]})
			mustStore(t, db, series{metric(name), all[:50]})
			return all
		}
		name := fmt.Sprint("acked", round)
		acked[name] = send(name)
		db.SetTenants(withFsync, nil)
		write(t, db, true, series{metric(name), acked[name]}) // only duplicates of unsynced samples
		if round%3 == 2 {
			require.NoError(t, db.Cut(t.Context(), acme)) // starts new segments
			acked[name] = append(acked[name], send(name)...)
		}
		disk.Kill()
		send(fmt.Sprint("unacked", round))
		abandon(t, db)
		require.NoError(t, disk.Cut(cfg.Dir, random))
	}
}

func TestWaitingAppendsShareAnFsyncAndCanTimeOut(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var calls atomic.Int32
		hung := make(chan struct{})
		db := New(Config{Dir: t.TempDir(), MinFree: -1, Fsync: func(string) error { calls.Add(1); <-hung; return nil }})
		db.SetTenants([]Settings{{Key: acme}}, nil)
		require.NoError(t, db.Open(t.Context()))
		defer closeDB(t, db)
		_, err := appendOne(t.Context(), db, "without")
		require.NoError(t, err)
		require.Zero(t, calls.Load())

		db.SetTenants(withFsync, nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		outcome, err := appendOne(ctx, db, "first")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, Failed, outcome)
		var writers sync.WaitGroup
		for i := range 20 {
			writers.Go(func() {
				_, err := appendOne(t.Context(), db, fmt.Sprint("m", i))
				assert.NoError(t, err)
			})
		}
		synctest.Wait()
		close(hung)
		writers.Wait()
		require.EqualValues(t, 2, calls.Load())
	})
}

func TestAFailedFsyncIsNotRetriedOnTheSameLog(t *testing.T) {
	var fail atomic.Bool
	db := openDB(t, func(c *Config) {
		c.Now, c.Fsync = newClock(start).now, func(string) error {
			if fail.Swap(false) {
				return syscall.EIO
			}
			return nil
		}
	})
	db.SetTenants(withFsync, nil)
	fail.Store(true)
	outcome, err := appendOne(t.Context(), db, "up")
	require.ErrorIs(t, err, syscall.EIO)
	require.Equal(t, Failed, outcome)
	require.Len(t, db.Status(acme).Gaps, 1)
	testkit.Eventually(t, "the retry succeeds", func() error {
		_, err := appendOne(t.Context(), db, "up")
		return err
	})
	require.Equal(t, 1, engineOf(t, db).blockCount(), "the sample no longer depends on the old WAL")
	expectHeld(t, db, `{__name__="up"}`, sample{start.UnixMilli(), 1})
	require.NoError(t, db.SyncLogs())
}

func TestAPowerCutDoesNotExcuseCorruptionOfFsyncedSamples(t *testing.T) {
	cfg := loseSeriesRecord(t, false, 1000)
	wal := filepath.Join(cfg.Dir, acme.String(), walName, "00000000")
	content, err := os.ReadFile(wal)
	require.NoError(t, err)
	content[8] ^= 0xff
	require.NoError(t, os.WriteFile(wal, content, 0o600))
	cfg.BootID = "two"
	db := New(cfg)
	db.SetTenants(withFsync, nil)
	require.NoError(t, db.Open(t.Context()))
	defer closeDB(t, db)
	require.False(t, db.Status(acme).Gaps[0].PowerCut)
}
