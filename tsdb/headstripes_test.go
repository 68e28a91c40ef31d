package tsdb

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
)

func TestStripesGrowWithTheWAL(t *testing.T) {
	e := &engine{dir: t.TempDir()}
	segment := filepath.Join(e.dir, walName, "00000000")
	require.NoError(t, os.Mkdir(filepath.Dir(segment), 0o700))
	require.NoError(t, os.WriteFile(segment, nil, 0o600))
	for size, want := range map[int64]int{0: minStripes, 32 << 20: minStripes, 160 << 20: 4096} {
		require.NoError(t, os.Truncate(segment, size))
		require.Equal(t, want, firstStripes(e.dir), "WAL of %d bytes", size)
	}
}

// Another field may hold a value for each stripe, which restripe must then rebuild.
func TestPrometheusSeriesIndex(t *testing.T) {
	names := func(of reflect.Type) (all []string) {
		for f := range of.Fields() {
			all = append(all, f.Name)
		}
		return all
	}
	index, _ := reflect.TypeFor[promtsdb.Head]().FieldByName("series")
	require.Equal(t, []string{"size", "series", "hashes", "locks", "mmapReady", "seriesLifecycleCallback", "pendingTombstones"}, names(index.Type.Elem()))
	require.Equal(t, []string{"unique", "conflicts"}, names(index.Type.Elem().Field(2).Type.Elem()))
}

func stripesOf(db *DB) (n int) {
	db.ifOpen(acme, func(e *engine) {
		n = reflect.ValueOf(e.db.Head()).Elem().FieldByName("series").Elem().FieldByName("locks").Len()
	})
	return n
}

func TestTheSeriesIndexGrowsWhileTheTSDBIsOpen(t *testing.T) {
	db, long := openDB(t), series{labels: metric("long")}
	for i := range int64(500) { // several full chunks that are not m-mapped yet
		long.samples = append(long.samples, sample{start.UnixMilli() + i, 1})
	}
	const n = 3 * seriesPerStripe * minStripes
	s, step := scrape(n)
	mustStore(t, db, s.all[:minStripes]...)
	mustStore(t, db, long)
	q, err := db.ChunkQuerier(acme, 0, start.UnixMilli())
	require.NoError(t, err)
	mustStore(t, db, s.all...)
	require.Equal(t, minStripes, stripesOf(db), "a query still uses the index")
	require.NoError(t, q.Close())
	mustStore(t, db, s.all[0])
	require.Equal(t, 4*minStripes, stripesOf(db))

	for range 2 { // by reference, and then by labels
		step()
		mustStore(t, db, s.all...)
		require.EqualValues(t, n+1, db.Series(acme))
		db.ifOpen(acme, func(e *engine) { e.refs = newRefTable() })
	}
	chunkFile := filepath.Join(db.cfg.Dir, acme.String(), chunksName, "000001")
	require.NoFileExists(t, chunkFile)
	db.mapAll()
	require.FileExists(t, chunkFile)
	require.NoError(t, db.Cut(t.Context(), acme))
	require.Zero(t, db.Series(acme))
	expectHeld(t, db, `{__name__="long"}`, long.samples...)
}

func TestTheSeriesIndexGrowsWhileAnotherWriteWaits(t *testing.T) {
	db := openDB(t)
	s, _ := scrape(3 * seriesPerStripe * minStripes)
	tenant, e, err := db.lockEngine(t.Context(), acme)
	require.NoError(t, err)
	seen := make(chan int, 1)
	go func() {
		defer close(seen)
		_ = db.appendWith(t.Context(), acme, func(context.Context, *engine) error { seen <- stripesOf(db); return nil })
	}()
	require.Eventually(t, func() bool { return e.queued.Load() == 1 }, time.Minute, time.Millisecond)
	require.NoError(t, tenant.appendAndUnlock(t.Context(), e, func(ctx context.Context, e *engine) error {
		_, err := e.appendShare(ctx, s, false, false, make([]Outcome, s.size()))
		return err
	}))
	tenant.release(e)
	require.Equal(t, 4*minStripes, <-seen)
	<-seen
}

// BenchmarkGrownHead appends in turn to heads of 300,000 series that have grown from nothing: one whose index
// has kept its first size, one whose index was resized, and one that was also restarted.
func BenchmarkGrownHead(b *testing.B) {
	const n, perShare = 300_000, 2000
	all, step := scrape(n)
	var shares []*share
	for part := range slices.Chunk(all.all, perShare) {
		shares = append(shares, shareOf(part...))
	}
	out := make([]Outcome, perShare)
	round := func(db *DB) {
		for _, s := range shares {
			_, _, err := db.Append(b.Context(), acme, s, false, false, out)
			require.NoError(b, err)
		}
	}
	names, dbs := []string{"fixed", "resized", "restarted"}, []*DB(nil)
	for _, name := range names {
		cfg := Config{Dir: b.TempDir(), MinFree: -1, Log: slog.New(slog.DiscardHandler)}
		db := reopenDB(b, cfg)
		mustStore(b, db, all.all[0])
		if name == "fixed" {
			db.ifOpen(acme, func(e *engine) { e.stripes = maxStripes })
		}
		round(db)
		if name == "restarted" {
			closeDB(b, db)
			db = reopenDB(b, cfg)
			round(db)
		}
		dbs = append(dbs, db)
	}
	var used [3]float64
	for i := 0; b.Loop(); i++ {
		step()
		for k := range dbs {
			k, before := (k+i)%len(dbs), cpuTime(b)
			round(dbs[k])
			used[k] += float64(cpuTime(b) - before)
		}
	}
	for k, name := range names {
		b.ReportMetric(used[k]/float64(b.N*n), fmt.Sprint(name, "-cpu-ns/sample"))
	}
}
