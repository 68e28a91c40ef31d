package diff

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
)

// chain is a Merge function for tests in which replicas never have different values for one
// timestamp.
func chain(all []chunks.Meta) chunkenc.Iterator {
	its := make([]chunkenc.Iterator, len(all))
	for i, c := range all {
		its[i] = c.Chunk.Iterator(nil)
	}
	return storage.ChainSampleIteratorFromIterators(nil, its)
}

// chunkAt returns a chunk with samples at the given ascending times, in seconds. Each value equals
// its timestamp.
func chunkAt(seconds ...int64) chunks.Meta {
	c := chunkenc.NewXORChunk()
	app, _ := c.Appender()
	for _, s := range seconds {
		app.Append(0, s*1000, float64(s*1000))
	}
	return chunks.Meta{Chunk: c, MinTime: seconds[0] * 1000, MaxTime: seconds[len(seconds)-1] * 1000}
}

func seriesOf(all []chunks.Meta) storage.ChunkSeries {
	return &storage.ChunkSeriesEntry{ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator { return storage.NewListChunkSeriesIterator(all...) }}
}

func timesIn(t *testing.T, all ...chunks.Meta) (times []int64) {
	t.Helper()
	for _, c := range all {
		for it := c.Chunk.Iterator(nil); it.Next() != chunkenc.ValNone; {
			at, v := it.At()
			require.EqualValues(t, at, v)
			times = append(times, at)
		}
	}
	return times
}

func TestOnlyChunksThatMustChangeAreDecoded(t *testing.T) {
	type list = []chunks.Meta
	for name, c := range map[string]struct {
		ours, theirs  list
		decoded, want int // expected numbers of decoded remote chunks and of missing samples
	}{
		"one source":               {nil, list{chunkAt(1, 2), chunkAt(3, 70)}, 0, 4},
		"two sources agree":        {nil, list{chunkAt(3, 4), chunkAt(1, 2), chunkAt(3, 4), chunkAt(1, 2)}, 0, 4},
		"two sources differ":       {nil, list{chunkAt(1, 2), chunkAt(3, 5), chunkAt(3, 4, 5), chunkAt(6)}, 2, 6},
		"the chunk is here":        {list{chunkAt(1, 2)}, list{chunkAt(1, 2), chunkAt(3)}, 0, 1},
		"a part of it is here":     {list{chunkAt(2)}, list{chunkAt(1, 2), chunkAt(3)}, 1, 2},
		"other chunks have it":     {list{chunkAt(2, 3), chunkAt(4, 5)}, list{chunkAt(1, 2), chunkAt(3, 4), chunkAt(5)}, 1, 1},
		"it ends too late":         {nil, list{chunkAt(1), chunkAt(230, 250)}, 1, 2},
		"a minute of it is not in": {nil, list{chunkAt(110, 130, 190)}, 1, 2},
	} {
		t.Run(name, func(t *testing.T) {
			decoded := 0
			s := subtraction{in: NewMinutes([]int64{0, 1, 3}), merge: func(all []chunks.Meta) chunkenc.Iterator {
				decoded += len(all)
				return chain(all)
			}}
			got, err := s.missing(seriesOf(c.ours), seriesOf(c.theirs))
			require.NoError(t, err)
			require.Equal(t, c.decoded, decoded)
			require.Len(t, timesIn(t, got...), c.want)
		})
	}
}

// A block index requires sorted chunks with exact time ranges.
func TestCopiedAndMergedChunksAreExactlyTheMissingSamples(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	random := func(n int) (all []chunks.Meta) {
		for range r.IntN(n) {
			seconds := []int64{20 * r.Int64N(30)}
			for range r.IntN(4) {
				seconds = append(seconds, seconds[len(seconds)-1]+20*(1+r.Int64N(3)))
			}
			all = append(all, chunkAt(seconds...))
		}
		return all
	}
	s := subtraction{merge: chain}
	for range 3000 {
		both := random(3)
		ours, theirs := append(random(4), both...), append(random(8), both...)
		s.in = NewMinutes(slices.DeleteFunc([]int64{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}, func(int64) bool { return r.IntN(8) == 0 }))
		want := map[int64]bool{}
		for _, at := range timesIn(t, theirs...) {
			if s.in.Has(MinuteOf(at)) && !slices.Contains(timesIn(t, ours...), at) {
				want[at] = true
			}
		}
		got, err := s.missing(seriesOf(ours), seriesOf(theirs))
		require.NoError(t, err)
		require.Equal(t, slices.Sorted(maps.Keys(want)), timesIn(t, got...))
		for _, c := range got {
			times := timesIn(t, c)
			require.Equal(t, [2]int64{times[0], times[len(times)-1]}, [2]int64{c.MinTime, c.MaxTime})
		}
	}
}
