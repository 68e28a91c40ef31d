package tsdb

import (
	"fmt"
	"hash/maphash"
	"math"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestRefTableRemembersEverySeriesAndGrows(t *testing.T) {
	r := newRefTable()
	const n = 5000
	ids := make([]seriesID, n)
	for i := range ids {
		ids[i] = r.id(uint64(i), fmt.Appendf(nil, "series %d", i))
		require.Zero(t, r.find(ids[i]))
		r.put(ids[i], storage.SeriesRef(i+1))
	}
	r.put(ids[7], 70_000) // as if the TSDB had garbage-collected and recreated the series
	for i, id := range ids {
		want := storage.SeriesRef(i + 1)
		if i == 7 {
			want = 70_000
		}
		require.Equal(t, want, r.find(id))
	}
	require.Equal(t, n, r.used)
	require.LessOrEqual(t, 4*r.used, 3*len(r.slots), "room is left, so that a look ends")
}

// Series are distinct if they match in only one of the two hashes: the public hash from the share,
// or the seeded hash.
func TestRefTableKnowsSeriesByBothHashes(t *testing.T) {
	r := refTable{seed: maphash.MakeSeed()}
	a := r.id(1, []byte("a"))
	b := r.id(1, []byte("b"))
	c := seriesID{hash: 2, keyed: a.keyed}
	r.put(a, 1)
	require.Zero(t, r.find(b))
	require.Zero(t, r.find(c))
	r.put(b, 2)
	r.put(c, 3)
	require.Equal(t, []storage.SeriesRef{1, 2, 3}, []storage.SeriesRef{r.find(a), r.find(b), r.find(c)})
}

// A garbage-collected series appears twice in one share. Its stale reference must not hide that
// both entries are the same series.
func TestACollectedSeriesTwiceInAShare(t *testing.T) {
	db, base := openDB(t), start.UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{base, 1}}})
	require.NoError(t, db.Cut(t.Context(), acme))
	require.Zero(t, db.Series(acme), "collected")
	out := write(t, db, false,
		series{metric("up"), []sample{{base + 2000, 3}}},
		series{metric("up"), []sample{{base + 1000, 2}, {base + 2000, 4}}})
	expect(t, out, Stored, Stored, Conflict)
	expectHeld(t, db, `{__name__="up"}`, sample{base, 1}, sample{base + 1000, 2}, sample{base + 2000, 3})
}

func TestRefTableIsEmptiedWhenMostSeriesAreGone(t *testing.T) {
	testkit.Long(t)
	r := newRefTable()
	for i := range 3 * spareRefs {
		r.put(r.id(uint64(i), nil), 1)
	}
	r.bound(spareRefs)
	require.Equal(t, 3*spareRefs, r.used, "twice what the head has, and some to spare")
	r.bound(10)
	require.Zero(t, r.used)
	require.Zero(t, r.find(r.id(1, nil)))
}

func TestOnlyTheFirstOpenTSDBsGetALargeHead(t *testing.T) {
	for limit, want := range map[int64]int{256 << 20: 0, 600 << 20: 1, 64 << 30: maxLargeHeads, math.MaxInt64: 0} {
		e := &engine{dir: t.TempDir(), cfg: &Config{largeHeads: new(atomic.Int64), memoryLimit: func() int64 { return limit }}}
		for range 2 { // the second pass finds the places of the first pass free again
			var releases []func()
			for i := range maxLargeHeads + 1 {
				stripes, release := e.chooseStripes()
				require.Equal(t, i < want, stripes == largeStripes, "limit %d, TSDB %d: %d stripes", limit, i, stripes)
				releases = append(releases, release, release)
			}
			for _, release := range releases {
				release()
			}
		}
	}
}

func TestAClosedTSDBFreesItsLargeHead(t *testing.T) {
	db := openDB(t, func(c *Config) { c.memoryLimit = func() int64 { return memoryPerLargeHead } })
	mustStore(t, db, series{metric("up"), []sample{{start.UnixMilli(), 1}}})
	require.EqualValues(t, 1, db.cfg.largeHeads.Load())
	tenant, err := db.find(acme)
	require.NoError(t, err)
	require.NoError(t, tenant.drain(t.Context()))
	require.Zero(t, db.cfg.largeHeads.Load())
}

func TestStripesGrowWithTheWAL(t *testing.T) {
	e := &engine{dir: t.TempDir(), cfg: &Config{largeHeads: new(atomic.Int64), memoryLimit: func() int64 { return 0 }}}
	segment := filepath.Join(e.dir, walName, "00000000")
	require.NoError(t, os.Mkdir(filepath.Dir(segment), 0o700))
	require.NoError(t, os.WriteFile(segment, nil, 0o600))
	for size, want := range map[int64]int{0: minStripes, 4 << 20: minStripes, 20 << 20: 4096} {
		require.NoError(t, os.Truncate(segment, size))
		stripes, _ := e.chooseStripes()
		require.Equal(t, want, stripes, "WAL of %d bytes", size)
	}
}
