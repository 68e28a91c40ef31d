package diff

import (
	"bytes"
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb"
)

// seriesInABlock opens a DB in dir that has one block with n series.
func seriesInABlock(t testing.TB, dir string, n int) *tsdb.DB {
	t.Helper()
	db, all := openDB(t, dir), make([]one, n)
	for s := range all {
		all[s] = one{series: s, t: start.UnixMilli()}
	}
	store(t, db, all)
	require.NoError(t, db.Cut(t.Context(), acme))
	return db
}

// selected returns the labels of all series that a Select returns, and of the subset
// whose hash the given function accepts.
func selected(ctx context.Context, db *tsdb.DB, chosen func(uint64) bool) (all, wanted []string, err error) {
	in := minutesFrom(start, 10)
	mint, maxt := in.Range()
	q, err := db.RepairQuerier(acme, mint, maxt)
	if err != nil {
		return nil, nil, err
	}
	defer q.Close()
	set := Series(ctx, q, in)
	for set.Next() {
		ls := set.At().Labels()
		all = append(all, ls.Get("i"))
		if chosen(ls.Hash()) {
			wanted = append(wanted, ls.Get("i"))
		}
	}
	return all, wanted, set.Err()
}

func TestAHashFilterSelectsExactlyTheChosenSeriesOfABlock(t *testing.T) {
	db := seriesInABlock(t, t.TempDir(), 300)
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	_, _, _ = selected(tsdb.WithHashFilter(cancelled, every), db, every) // a canceled scan must not leave a partial hash index
	for part := range uint64(3) {
		chosen := func(hash uint64) bool { return hash%3 == part }
		all, want, err := selected(t.Context(), db, chosen)
		require.NoError(t, err)
		require.Len(t, all, 300)
		require.NotEmpty(t, want)
		got, _, err := selected(tsdb.WithHashFilter(t.Context(), chosen), db, chosen)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
}

func TestAHashFilterDoesNotHideADamagedSeries(t *testing.T) {
	for name, indexed := range map[string]bool{"before the first scan": false, "after the first scan": true} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			db, ctx := seriesInABlock(t, dir, 300), tsdb.WithHashFilter(t.Context(), every)
			if indexed {
				_, _, err := selected(ctx, db, every)
				require.NoError(t, err)
			}
			require.NoError(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
				if err != nil || filepath.Base(path) != "index" {
					return err
				}
				f, err := os.OpenFile(path, os.O_WRONLY, 0)
				require.NoError(t, err)
				_, err = f.WriteAt(bytes.Repeat([]byte{1}, 64), 4096) // in the index file, series entries start after 2 KB of symbols
				require.NoError(t, err)
				return f.Close()
			}))
			_, _, err := selected(ctx, db, every)
			require.Error(t, err)
		})
	}
}

// BenchmarkSlotScan reads one ninth of a block's series, as copying to each remaining node
// does when one of ten nodes leaves.
func BenchmarkSlotScan(b *testing.B) {
	const series = 50_000
	db, chosen := seriesInABlock(b, b.TempDir(), series), func(hash uint64) bool { return hash%9 == 0 }
	for name, ctx := range map[string]context.Context{"all": b.Context(), "filtered": tsdb.WithHashFilter(b.Context(), chosen)} {
		b.Run(name, func(b *testing.B) {
			began := usedCPU(b)
			for b.Loop() {
				_, _, err := selected(ctx, db, chosen)
				require.NoError(b, err)
			}
			b.ReportMetric(float64(usedCPU(b)-began)/float64(b.N)/series, "CPU-ns/series")
		})
	}
}
