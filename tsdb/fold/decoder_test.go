package fold

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/dedup"
)

func xorChunk(t testing.TB, points []promql.FPoint) dedup.Chunk {
	chunk := chunkenc.NewXORChunk()
	appender, err := chunk.Appender()
	require.NoError(t, err)
	for _, p := range points {
		appender.Append(0, p.T, p.F)
	}
	return dedup.Chunk{MinTime: points[0].T, MaxTime: points[len(points)-1].T, Encoding: chunkenc.EncXOR, Data: chunk.Bytes()}
}

func seriesOf(ls labels.Labels, chunks ...dedup.Chunk) *dedup.Series {
	return &dedup.Series{Lset: ls, Chunks: chunks, Period: dedup.Period{MinTime: math.MinInt64, MaxTime: math.MaxInt64}}
}

// wildPoints uses every width of the format for times and values.
func wildPoints(rnd *rand.Rand) []promql.FPoint {
	all := make([]promql.FPoint, 1+rnd.IntN(400))
	at, interval, bits := rnd.Int64N(1<<41)-1<<40, int64(15_000), uint64(0)
	for i := range all {
		if rnd.IntN(4) == 0 {
			edge := int64(1) << []int{13, 16, 19}[rnd.IntN(3)]
			interval = max([]int64{interval + edge, interval - edge, interval - edge + 1, rnd.Int64N(1 << rnd.IntN(40))}[rnd.IntN(4)], 1)
		}
		switch rnd.IntN(6) {
		case 0:
			bits ^= rnd.Uint64() >> rnd.IntN(64) << rnd.IntN(64)
		case 1:
			bits = []uint64{value.StaleNaN, 0, rnd.Uint64()}[rnd.IntN(3)]
		case 2:
			bits ^= 1 << 20
		}
		at += interval
		all[i] = promql.FPoint{T: at, F: math.Float64frombits(bits)}
	}
	return all
}

type sampleBits struct {
	t    int64
	bits uint64
}

func decodeAll(d *Decoder, s *dedup.Series) (all []sampleBits, err error) {
	var points []promql.FPoint
	for d.Reset(s); !d.IsDone() && err == nil; {
		points, err = d.Append(points)
	}
	for _, p := range points {
		all = append(all, sampleBits{p.T, math.Float64bits(p.F)})
	}
	return all, err
}

func TestTheDecoderEqualsTheIterator(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 0))
	var d Decoder
	for i := range 3000 {
		points := wildPoints(rnd)
		s := seriesOf(labels.EmptyLabels())
		for range 1 + i%3 { // each replica lacks other samples, and cuts other chunks
			own := slices.DeleteFunc(slices.Clone(points), func(promql.FPoint) bool { return rnd.IntN(50) == 0 })
			if len(own) > 0 && rnd.IntN(5) == 0 {
				own[rnd.IntN(len(own))].F = 7
			}
			for part := range slices.Chunk(own, 1+rnd.IntN(200)) {
				s.Chunks = append(s.Chunks, xorChunk(t, part))
			}
		}
		if i%2 == 0 {
			s.Period = dedup.Period{MinTime: points[len(points)/3].T, MaxTime: points[len(points)/2].T}
		}
		var want []sampleBits
		for it := s.Iterator(nil); it.Next() != chunkenc.ValNone; {
			at, v := it.At()
			want = append(want, sampleBits{at, math.Float64bits(v)})
		}
		got, err := decodeAll(&d, s)
		require.NoError(t, err)
		require.True(t, slices.Equal(want, got), "series %d", i)
	}
}

func FuzzDecodeXOR(f *testing.F) {
	rnd := rand.New(rand.NewPCG(1, 0))
	for range 20 {
		data := xorChunk(f, wildPoints(rnd)).Data
		f.Add(data)
		f.Add(data[:len(data)/2])
	}
	f.Add([]byte("\x00\a0000000000\xd9\xde0000000\x0000")) // 12 leading zeros and a width of 59
	f.Fuzz(func(t *testing.T, data []byte) {
		if len(data) < 2 || xorSamples(data) == 0 {
			return
		}
		got := make([]promql.FPoint, xorSamples(data))
		if !decodeXOR(got, append(slices.Clone(data), make([]byte, xorPadding)...)) {
			return
		}
		chunk, err := chunkenc.FromData(chunkenc.EncXOR, data)
		require.NoError(t, err)
		it := chunk.Iterator(nil)
		for _, p := range got {
			require.Equal(t, chunkenc.ValFloat, it.Next())
			at, v := it.At()
			require.Equal(t, sampleBits{at, math.Float64bits(v)}, sampleBits{p.T, math.Float64bits(p.F)})
		}
	})
}
