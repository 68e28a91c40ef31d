package diff

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// randomChunk returns floats, histograms or a ruling. Two chunks may have different values for a timestamp.
func randomChunk(t *testing.T, r *rand.Rand) chunks.Meta {
	t.Helper()
	const interval = 20_000
	c := chunks.Meta{Chunk: chunkenc.NewXORChunk(), MinTime: interval * r.Int64N(15)}
	if r.IntN(3) == 0 {
		c.Chunk = chunkenc.NewHistogramChunk()
	}
	app, err := c.Chunk.Appender()
	require.NoError(t, err)
	at, offset := c.MinTime, r.Int64N(2)
	for range 1 + r.IntN(4) {
		if c.Chunk.Encoding() == chunkenc.EncXOR {
			app.Append(0, at, float64(at+offset))
		} else {
			_, _, app, err = app.AppendHistogram(nil, 0, at, tsdbutil.GenerateTestHistogram(at+offset), true)
			require.NoError(t, err)
		}
		c.MaxTime = at
		at += interval * (1 + r.Int64N(2))
	}
	if r.IntN(5) == 0 {
		c, err = []vote.Mark{vote.Copy, vote.Tied, vote.Won}[r.IntN(3)].Ruling(c, c.MinTime)
		require.NoError(t, err)
	}
	return c
}

// valueHashes returns the hash of each value by its timestamp.
func valueHashes(it chunkenc.Iterator) map[int64]uint64 {
	var hasher vote.Hasher
	all := map[int64]uint64{}
	for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
		all[it.AtT()] = hasher.At(it, kind)
	}
	return all
}

func conflictingTimes(all []chunks.Meta, in Minutes) []int64 {
	seen, conflicts := map[int64]uint64{}, map[int64]bool{}
	for _, c := range all {
		for at, hash := range valueHashes(c.Chunk.Iterator(nil)) {
			if other, ok := seen[at]; ok && other != hash && in.Has(MinuteOf(at)) {
				conflicts[at] = true
			}
			seen[at] = hash
		}
	}
	return slices.Sorted(maps.Keys(conflicts))
}

func TestASubtractionReturnsTheWinningValuesAndReportsEveryConflict(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	random := func(n int) (all []chunks.Meta) {
		for range r.IntN(n) {
			all = append(all, randomChunk(t, r))
		}
		return all
	}
	s := subtraction{merge: dedup.MergeChunks}
	for range 3000 {
		both := random(3)
		ours, theirs := append(random(6), both...), append(random(6), both...)
		s.in = NewMinutes(slices.DeleteFunc([]int64{0, 1, 2, 3, 4, 5}, func(int64) bool { return r.IntN(8) == 0 }))
		var conflicts []int64
		s.onConflict = func(_ uint64, at int64) { conflicts = append(conflicts, at) }
		got, err := s.missing(seriesOf(ours), seriesOf(theirs))
		require.NoError(t, err)

		held, want := valueHashes(s.merge(ours)), valueHashes(s.merge(theirs))
		maps.DeleteFunc(want, func(at int64, _ uint64) bool {
			_, isHeld := held[at]
			return isHeld || !s.in.Has(MinuteOf(at))
		})
		require.Equal(t, want, valueHashes(s.merge(got)))
		for i := 1; i < len(got); i++ {
			require.Less(t, got[i-1].MaxTime, got[i].MinTime)
		}
		if slices.ContainsFunc(theirs, func(c chunks.Meta) bool { return s.in.touches(c.MinTime, c.MaxTime) }) {
			require.Equal(t, conflictingTimes(slices.Concat(ours, theirs), s.in), conflicts)
		}
	}
}
