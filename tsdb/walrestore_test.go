package tsdb

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A checkpoint drops the record of an ended series before its samples, and a restart then reuses its reference.
func TestTheCheckOfAnOldWALGivesNoSamplesToAnotherSeries(t *testing.T) {
	b := newEvictionBed(t)
	at := start.UnixMilli()
	mustPut(t, b.db, floatsOf("ended", sample{at, 7}))
	for range 9 { // each restart starts a segment
		b.restart(false)
	}
	mustPut(t, b.db, floatsOf("ended", sample{at + 10, 7}))
	for k := range int64(2) {
		b.write((k + 1) * 7_200_000)
		e := engineOf(t, b.db)
		e.cutting.Lock()
		_, err := e.cutUntil(t.Context(), at+(k+1)*7_200_000-1)
		e.cutting.Unlock()
		require.NoError(t, err)
	}
	b.restart(false)
	at += 2 * 7_200_000
	mustPut(t, b.db, floatsOf("new", sample{at, 1}))
	b.dropped.Store(new(func() { mustPut(t, b.db, floatsOf("new", sample{at + 2, 1})) }))
	b.evictRefUnguarded(2)
	expectHeld(t, b.db, `{__name__="new"}`, sample{at, 1}, sample{at + 2, 1})
	b.restart(true)
	expectHeld(t, b.db, `{__name__="new"}`, sample{at, 1}, sample{at + 2, 1})
}

// Release 0.5.0 was restarted and has compacted its head before the upgrade. The WAL still has the samples.
func TestSkippedSamplesBeforeTheNewestBlockAreRestored(t *testing.T) {
	b := newEvictionBed(t)
	b.addExemplar()
	b.evictUnguarded()
	b.write(500, 600)
	b.restart(false)
	require.NoError(t, b.db.Cut(t.Context(), acme))
	b.write(2000)
	b.restart(true)
	b.requireAll()
}

func TestAnOldWALWithoutItsWBLIsRestored(t *testing.T) {
	b := newEvictionBed(t)
	b.write(500)
	b.cfg.Now = newClock(start.Add(time.Minute)).now
	b.restart(false)
	e := engineOf(t, b.db)
	e.cutting.Lock()
	err := e.cutOutOfOrder(t.Context())
	e.cutting.Unlock()
	require.NoError(t, err)
	b.dropped.Store(new(func() { b.write(2000) }))
	b.evictUnguarded()
	closeDB(t, b.db)
	b.downgradeManifest()
	require.NoError(t, os.RemoveAll(filepath.Join(e.dir, wblName)))

	b.db = reopenDB(t, b.cfg)
	b.requireAll()
}
