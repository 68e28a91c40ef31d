package diff

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

var (
	acme  = tsdb.Key{Tenant: "acme", Incarnation: 7}
	start = time.Date(2026, 11, 22, 12, 0, 0, 0, time.UTC)
)

func openDB(t testing.TB, dir string) *tsdb.DB {
	t.Helper()
	db := tsdb.New(tsdb.Config{Dir: dir, MinFree: -1, Log: slog.New(slog.NewTextHandler(t.Output(), nil))})
	db.SetTenants([]tsdb.Settings{{Key: acme}}, nil)
	require.NoError(t, db.Open(t.Context()))
	t.Cleanup(func() { _ = db.Close() })
	return db
}

// one is a single test sample: a histogram if h is set, and a float otherwise.
type one struct {
	series int
	t      int64
	h      *histogram.Histogram
}

// share implements tsdb.Share with a separate series entry for each sample.
type share struct {
	all   []one
	at    int
	given bool
}

func (s *share) Reset()         { s.at = -1 }
func (s *share) Next() bool     { s.at++; s.given = false; return s.at < len(s.all) }
func (s *share) Hash() uint64   { return xxhash.Sum64(s.Labels()) }
func (s *share) Start() int64   { return 0 }
func (s *share) Labels() []byte { return layout(s.all[s.at].series) }

// layout returns {__name__="m", i="<n>"} in the label encoding of tsdb.Share.
func layout(n int) []byte {
	id := fmt.Sprintf("%05d", n)
	return append([]byte("\x08__name__\x01m\x01i"), append([]byte{byte(len(id))}, id...)...)
}

func (s *share) Sample() (int64, float64, bool) {
	if o := s.all[s.at]; !s.given && o.h == nil {
		s.given = true
		return o.t, valueOf(o), true
	}
	return 0, 0, false
}

func valueOf(o one) float64 { return float64(o.series*1000) + float64(o.t%1000) }

func (s *share) Histogram() (int64, *histogram.Histogram, *histogram.FloatHistogram, bool) {
	if o := s.all[s.at]; !s.given && o.h != nil {
		s.given = true
		return o.t, o.h.Copy(), nil, true
	}
	return 0, nil, nil, false
}

func store(t testing.TB, db *tsdb.DB, all []one) {
	t.Helper()
	out := make([]tsdb.Outcome, len(all))
	_, _, err := db.Append(t.Context(), acme, &share{all: all, at: -1}, false, false, out)
	require.NoError(t, err)
	for i, o := range out {
		require.Equal(t, tsdb.Stored, o, "sample %d", i)
	}
}

func every(uint64) bool { return true }

func digest(t testing.TB, db *tsdb.DB, in Minutes, chosen func(uint64) bool) map[int64]Digest {
	t.Helper()
	mint, maxt := in.Range()
	q, err := db.ChunkQuerier(acme, mint, maxt)
	require.NoError(t, err)
	defer q.Close()
	d, err := DigestOf(t.Context(), Series(t.Context(), q, in), in, chosen)
	require.NoError(t, err)
	return d
}

// fill copies the missing samples from one DB to another, and returns how many it copied.
func fill(t testing.TB, to, from *tsdb.DB, in Minutes) (samples uint64) {
	t.Helper()
	mint, maxt := in.Range()
	ours, err := to.ChunkQuerier(acme, mint, maxt)
	require.NoError(t, err)
	defer ours.Close()
	theirs, err := from.ChunkQuerier(acme, mint, maxt)
	require.NoError(t, err)
	defer theirs.Close()
	m := NewMissing(Series(t.Context(), ours, in), Series(t.Context(), theirs, in), in, chain)
	for more := true; more; {
		require.NoError(t, to.AddBlock(acme, func(dir string) (meta promtsdb.BlockMeta, err error) {
			meta, more, err = m.WriteBlock(t.Context(), dir)
			samples += meta.Stats.NumSamples
			return meta, err
		}))
	}
	return samples
}

// held returns how often each sample occurs in the DB, keyed by its formatted series,
// timestamp and value.
func held(t testing.TB, db *tsdb.DB) map[string]int {
	t.Helper()
	q, err := db.ChunkQuerier(acme, math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	defer q.Close()
	all := map[string]int{}
	set := storage.NewSeriesSetFromChunkSeriesSet(q.Select(t.Context(), true, nil, everySeries))
	for set.Next() {
		it := set.At().Iterator(nil)
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			var value string
			if kind == chunkenc.ValFloat {
				_, v := it.At()
				value = fmt.Sprint(v)
			} else {
				_, h := it.AtFloatHistogram(nil)
				value = h.Compact(0).String()
			}
			all[fmt.Sprint(set.At().Labels(), it.AtT(), value)]++
		}
		require.NoError(t, it.Err())
	}
	require.NoError(t, set.Err())
	return all
}

func minutesFrom(at time.Time, n int) Minutes {
	var all []int64
	for i := range n {
		all = append(all, MinuteOf(at.UnixMilli())+int64(i))
	}
	return NewMinutes(all)
}

// Two replicas miss different samples, including out-of-order samples, histograms and samples that
// are already in blocks. After the repair, each has all samples and no duplicates.
func TestReplicasEndWithTheUnion(t *testing.T) {
	testkit.Long(t)
	for seed := range uint64(testkit.Cases(3, 8)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 1))
			a, b := openDB(t, t.TempDir()), openDB(t, t.TempDir())
			want := map[string]int{}
			for step := range 40 {
				var all []one
				for s := range 30 {
					o := one{series: s, t: start.Add(time.Duration(step) * 17 * time.Second).UnixMilli()}
					if s%5 == 0 {
						o.h = tsdbutil.GenerateTestHistogram(int64(step))
					}
					if r.IntN(10) == 0 { // make one sample in ten out of order
						o.t -= 10 * 60_000
					}
					all = append(all, o)
				}
				both, partOf := all[:10], func(db *tsdb.DB) (part []one) {
					for _, o := range all[10:] {
						if r.IntN(3) > 0 {
							part = append(part, o)
						}
					}
					store(t, db, part)
					return part
				}
				store(t, a, both)
				store(t, b, both)
				partOf(a)
				partOf(b)
				if r.IntN(15) == 0 {
					require.NoError(t, a.Cut(t.Context(), acme))
				}
			}
			for _, db := range []*tsdb.DB{a, b} {
				for k := range held(t, db) {
					want[k] = 1
				}
			}
			in := minutesFrom(start.Add(-15*time.Minute), 30)
			require.NotEqual(t, digest(t, a, in, every), digest(t, b, in, every))
			fill(t, a, b, in)
			fill(t, b, a, in)
			require.Equal(t, digest(t, a, in, every), digest(t, b, in, every))
			require.Equal(t, want, held(t, a))
			require.Equal(t, want, held(t, b))
			require.Zero(t, fill(t, a, b, in), "a second fill finds nothing")
		})
	}
}

func TestADigestNamesTheMinute(t *testing.T) {
	a, b := openDB(t, t.TempDir()), openDB(t, t.TempDir())
	var all []one
	for i := range 300 {
		all = append(all, one{series: i % 3, t: start.Add(time.Duration(i) * time.Second).UnixMilli()})
	}
	store(t, a, all)
	store(t, b, append(append([]one{}, all[:200]...), all[201:]...))
	in := minutesFrom(start, 5)
	theirs := digest(t, b, in, every)
	for n, d := range digest(t, a, in, every) {
		if n == MinuteOf(all[200].t) {
			require.Equal(t, d.Samples, theirs[n].Samples+1)
			require.NotEqual(t, d.Sum, theirs[n].Sum)
		} else {
			require.Equal(t, d, theirs[n])
		}
	}
	// The digests are equal if the series that differs is excluded.
	lacking := xxhash.Sum64(layout(200 % 3))
	others := func(hash uint64) bool { return hash != lacking }
	require.Equal(t, digest(t, a, in, others), digest(t, b, in, others))
}

// Samples outside the requested one-minute intervals are not copied, even if their chunk also has
// requested samples.
func TestAFillTakesTheMinutesItIsFor(t *testing.T) {
	a, b := openDB(t, t.TempDir()), openDB(t, t.TempDir())
	var all []one
	for i := range 100 {
		all = append(all, one{t: start.Add(time.Duration(i) * 6 * time.Second).UnixMilli()})
	}
	store(t, a, all)
	first := MinuteOf(start.UnixMilli())
	require.EqualValues(t, 20, fill(t, b, a, NewMinutes([]int64{first + 2, first + 5})))
	require.Len(t, held(t, b), 20)
}

// If the process is killed while it writes a repair block, the next start removes the partial block
// and the repair starts over. A finished block survives a restart, and so do the samples in the
// WAL.
func TestAKilledFillLeavesNothing(t *testing.T) {
	dir, from := t.TempDir(), openDB(t, t.TempDir())
	db := openDB(t, dir)
	all := []one{{series: 1, t: start.UnixMilli()}, {series: 2, t: start.UnixMilli() + 1000}}
	store(t, from, all)
	store(t, db, all[:1])
	in := minutesFrom(start, 1)
	stopped := filepath.Join(db.Path(acme), tsdb.ArchiveName)
	require.ErrorIs(t, db.AddBlock(acme, func(made string) (promtsdb.BlockMeta, error) {
		require.NoError(t, os.CopyFS(filepath.Join(dir, "killed"), os.DirFS(made)))
		require.True(t, strings.HasPrefix(made, stopped))
		stopped = made
		return promtsdb.BlockMeta{}, context.Canceled
	}), context.Canceled)
	require.NoDirExists(t, stopped)
	require.NoError(t, os.Rename(filepath.Join(dir, "killed"), stopped)) // simulate the directory that a kill leaves behind
	require.NoError(t, db.Close())
	db = openDB(t, dir)
	require.NoDirExists(t, stopped)
	require.EqualValues(t, 1, fill(t, db, from, in))
	require.NoError(t, db.Close())
	db = openDB(t, dir)
	require.Equal(t, held(t, from), held(t, db))
	store(t, db, []one{{series: 2, t: start.UnixMilli() + 1000}}) // a sender retries the sample that the repair has already copied
	require.Equal(t, held(t, from), held(t, db))
}
