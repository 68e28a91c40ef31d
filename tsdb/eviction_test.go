package tsdb

import (
	"errors"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/prometheus/prometheus/tsdb/tombstones"
	"github.com/prometheus/prometheus/tsdb/wlog"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// evictionBed has the series m, and can run a function between the drop of a series and its tombstone.
type evictionBed struct {
	t       *testing.T
	db      *DB
	cfg     Config
	dropped atomic.Pointer[func()]
	want    map[int64]sampleValue

	hasExemplar bool
}

func newEvictionBed(t *testing.T) *evictionBed {
	b := &evictionBed{t: t, want: map[int64]sampleValue{}}
	b.cfg = Config{Dir: t.TempDir(), MinFree: -1, ChunkFileBytes: 1 << 20, Now: newClock(start).now}
	b.cfg.SlotKey = func(string) func(uint64) uint64 {
		return func(hash uint64) uint64 {
			if f := b.dropped.Swap(nil); f != nil {
				(*f)()
			}
			return hash
		}
	}
	b.db = reopenDB(t, b.cfg)
	b.write(0, 1000)
	return b
}

// write stores samples of m at offsets from the start time. Odd offsets have histograms.
func (b *evictionBed) write(offsets ...int64) {
	for _, offset := range offsets {
		at := start.UnixMilli() + offset
		if offset%2 == 0 {
			mustPut(b.t, b.db, floatsOf("m", sample{at, 1}))
			b.want[at] = sampleValue{v: 1}
		} else {
			mustPut(b.t, b.db, histogramsOf("m", histogramSample{t: at, h: ints(1)}))
			b.want[at] = sampleValue{h: ints(1)}
		}
	}
}

func (b *evictionBed) addExemplar() {
	b.hasExemplar = true
	expect(b.t, mark(b.t, b.db, exemplarsOf(metric("m"), trace("a", start.UnixMilli(), 1))), Stored)
}

// evictUnguarded evicts m as release 0.5.0 did.
func (b *evictionBed) evictUnguarded() { b.evictRefUnguarded(1) }

// evictRefUnguarded repeats the faults of that release's TSDB. A series with an exemplar loses its chunks, but keeps
// its reference and gets no tombstone. Another series can be created again before its tombstone is logged.
func (b *evictionBed) evictRefUnguarded(ref storage.SeriesRef) {
	db := engineOf(b.t, b.db).db
	head := reflect.ValueOf(db.Head()).Elem()
	field := privateField(head, "wal").Addr().Interface().(**wlog.WL)
	wal, dropped := *field, b.dropped.Swap(nil)
	*field = nil
	require.NoError(b.t, db.CompactSelectedSeries([]storage.SeriesRef{ref}))
	if b.hasExemplar {
		lastRef := privateField(head, "lastSeriesID").Addr().Interface().(interface{ Swap(uint64) uint64 })
		last := lastRef.Swap(uint64(ref) - 1)
		app := db.AppenderV2(b.t.Context())
		_, err := app.Append(0, labels.FromStrings("__name__", "m"), 0, db.Head().MaxTime(), 0, nil, nil, storage.AOptions{})
		require.NoError(b.t, errors.Join(err, app.Rollback()))
		lastRef.Swap(last)
		*field = wal
		return
	}
	*field = wal
	(*dropped)()
	var enc record.Encoder
	stone := tombstones.Stone{Ref: ref, Intervals: tombstones.Intervals{{Mint: math.MinInt64, Maxt: math.MaxInt64}}}
	require.NoError(b.t, wal.Log(enc.Tombstones([]tombstones.Stone{stone}, nil)))
}

// restart reopens the DB. With upgrade, it has a manifest of release 0.5.0.
func (b *evictionBed) restart(upgrade bool) {
	closeDB(b.t, b.db)
	if upgrade {
		b.downgradeManifest()
	}
	b.db = reopenDB(b.t, b.cfg)
	require.Empty(b.t, b.db.Status(acme).Gaps)
}

func (b *evictionBed) downgradeManifest() {
	path := filepath.Join(b.db.cfg.ManifestDir, acme.String()+manifestSuffix)
	content, err := os.ReadFile(path)
	require.NoError(b.t, err)
	require.NoError(b.t, os.WriteFile(path, []byte(strings.Replace(string(content), `"checked"`, `"unknown"`, 1)), 0o600))
}

func (b *evictionBed) requireAll() {
	b.t.Helper()
	expectReadings(b.t, b.db, "m", b.want)
}

func TestOnlyADroppedSeriesWaitsForItsTombstone(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newEvictionBed(t)
		var writer sync.WaitGroup
		b.dropped.Store(new(func() {
			mustStore(t, b.db, hosts(1, start.UnixMilli(), 1)...)
			writer.Go(func() { b.write(2000) })
			synctest.Wait()
		}))
		evict(t, b.db, everything, Evicted{1, 1})
		writer.Wait()
		b.write(3001, 500)
		b.restart(false)
		require.Len(t, b.want, 5)
		b.requireAll()
	})
}

func TestASeriesWithAnExemplarKeepsLateSamplesAfterAnEviction(t *testing.T) {
	b := newEvictionBed(t)
	b.addExemplar()
	b.restart(false)
	mustStore(t, b.db, hosts(1, start.UnixMilli(), 1)...)
	evict(t, b.db, everything, Evicted{2, 2})
	b.write(500, 601)
	b.restart(false)
	b.requireAll()
}

func TestASeriesMayReceiveItsFirstExemplarDuringAnEviction(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newEvictionBed(t)
		query, err := b.db.ChunkQuerier(acme, math.MinInt64, math.MaxInt64)
		require.NoError(t, err)
		var evicting sync.WaitGroup
		evicting.Go(func() { evict(t, b.db, everything, Evicted{1, 1}) })
		synctest.Wait()
		b.addExemplar()
		require.NoError(t, query.Close())
		evicting.Wait()
		b.write(500, 601)
		b.restart(false)
		b.requireAll()
	})
}

func TestSamplesThatAnOldWALHidesAreRestored(t *testing.T) {
	for name, fault := range map[string]func(*evictionBed){
		"late tombstone": func(b *evictionBed) {
			b.dropped.Store(new(func() { b.write(2000) }))
			b.evictUnguarded()
			b.write(3001, 4000, 500, -10_000_000)
		},
		"exemplar": func(b *evictionBed) {
			b.addExemplar()
			b.evictUnguarded()
			b.write(500, 600, 2000)
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newEvictionBed(t)
			fault(b)
			b.requireAll()
			b.restart(false)
			require.Less(t, len(heldReadings(t, b.db, "m")), len(b.want), "the TSDB's replay no longer has the fault")
			b.write(5000)
			b.restart(true)
			b.requireAll()
			b.write(6000, 700)
			b.restart(false)
			b.requireAll()
		})
	}
}

func TestASoundOldWALStaysAsItIs(t *testing.T) {
	b := newEvictionBed(t)
	b.write(500)
	evict(t, b.db, everything, Evicted{1, 1})
	b.write(600, 2000, 701)
	b.addExemplar()
	blocks := len(blocksOf(t, b.db))
	b.restart(true)
	b.requireAll()
	require.Len(t, blocksOf(t, b.db), blocks)
	require.NotEmpty(t, heldExemplars(t, b.db, "m"))
}
