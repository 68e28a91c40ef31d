package packed_test

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/packed"
	"github.com/muster-metrics/muster/tsdb/vote"
)

var oddBits = []uint64{
	value.StaleNaN, value.NormalNaN, 0xfff8 << 48, 0x7ff0<<48 | 5, math.MaxUint64, 0, 1 << 63, 1, 0x7ff0 << 48, 0xfff0 << 48,
	math.Float64bits(math.MaxFloat64), math.Float64bits(1 << 62), math.Float64bits(-1 << 63), math.Float64bits(1<<53 + 2),
}

// shapes return the next value of a series, whose unit is a power of ten.
var shapes = []func(rnd *rand.Rand, last, unit float64) float64{
	func(_ *rand.Rand, last, _ float64) float64 { return last },
	func(_ *rand.Rand, last, _ float64) float64 { return last + 15 },
	func(rnd *rand.Rand, last, _ float64) float64 { return last + float64(rnd.IntN(20)/17*4096) },
	func(rnd *rand.Rand, last, unit float64) float64 {
		return (last + float64(float64(rnd.IntN(500))*unit)) * float64(min(rnd.IntN(300), 1))
	},
	func(rnd *rand.Rand, _, unit float64) float64 {
		return float64(rnd.Int64()>>rnd.IntN(64)-rnd.Int64N(99)) * unit
	},
	func(rnd *rand.Rand, _, _ float64) float64 { return float64(rnd.Float32()) },
	func(rnd *rand.Rand, _, _ float64) float64 { return math.Float64frombits(rnd.Uint64() >> rnd.IntN(64)) },
	func(rnd *rand.Rand, _, _ float64) float64 { return math.Float64frombits(rnd.Uint64()) },
	func(rnd *rand.Rand, _, _ float64) float64 {
		return math.Float64frombits(oddBits[rnd.IntN(len(oddBits))])
	},
}

type series struct {
	labels labels.Labels
	chunks []chunks.Meta
}

// randomChunks has jitter and gaps. If isMixed is set, it also has histograms and marks.
func randomChunks(t testing.TB, rnd *rand.Rand, isMixed bool) (all []chunks.Meta) {
	shape, unit := shapes[rnd.IntN(len(shapes))], math.Pow10(rnd.IntN(30)-24)
	at, interval := rnd.Int64N(1<<42)-1<<40, int64(1)<<rnd.IntN(17)
	jitterEvery, oddEvery, last := 1<<rnd.IntN(12), 1<<rnd.IntN(14), float64(rnd.IntN(1000))
	for range 1 + rnd.IntN(12) {
		if isMixed && rnd.IntN(4) == 0 {
			at += interval
			c := chunkenc.NewHistogramChunk()
			app, err := c.Appender()
			require.NoError(t, err)
			_, _, _, err = app.AppendHistogram(nil, 0, at, tsdbutil.GenerateTestHistogram(rnd.Int64N(9)), true)
			require.NoError(t, err)
			all = append(all, chunks.Meta{MinTime: at, MaxTime: at, Chunk: c})
		}
		m := chunks.Meta{Chunk: chunkenc.NewXORChunk()}
		app, err := m.Chunk.Appender()
		require.NoError(t, err)
		for i := range 1 + rnd.IntN(240)>>max(rnd.IntN(16)-8, 0) {
			at += interval
			if rnd.IntN(jitterEvery) == 0 {
				at += max(int64(1)<<rnd.IntN(1+rnd.IntN(34))-rnd.Int64N(3), 0)
			}
			last = shape(rnd, last, unit)
			v := last
			if rnd.IntN(oddEvery) == 0 {
				v = math.Float64frombits(oddBits[rnd.IntN(len(oddBits))])
			}
			app.Append(0, at, v)
			if i == 0 {
				m.MinTime = at
			}
		}
		m.MaxTime = at
		if isMixed && rnd.IntN(6) == 0 {
			m, err = vote.AsCopy(m)
			require.NoError(t, err)
		}
		all = append(all, m)
	}
	return all
}

// randomSeries returns series of which every fifth repeats the one before.
func randomSeries(t testing.TB, seed uint64, n int, isMixed bool) (all []series) {
	rnd := rand.New(rand.NewPCG(seed, 0))
	for i := range n {
		s := series{labels: labels.FromStrings("__name__", "m", "i", fmt.Sprintf("%05d", i), fmt.Sprint("l", i%3), fmt.Sprint(i%7))}
		if i%5 == 4 {
			s.chunks = all[i-1].chunks
		} else {
			s.chunks = randomChunks(t, rnd, isMixed)
		}
		all = append(all, s)
	}
	return all
}

func writeBlock(t testing.TB, dir string, all []series, isPacked bool) promtsdb.BlockMeta {
	meta, err := blockdir.Write(dir, ulid.ULID{1}, func(dir string) (promtsdb.BlockMeta, error) {
		w, err := blockdir.NewWriterOf(dir, isPacked, 1<<20)
		require.NoError(t, err)
		defer w.Close()
		for _, s := range all {
			require.NoError(t, w.Add(s.labels, slices.Clone(s.chunks)))
		}
		return w.Finish(t.Context())
	})
	require.NoError(t, err)
	return meta
}

func open(t testing.TB, all []series, isPacked bool) *blockdir.Reader {
	dir := filepath.Join(t.TempDir(), "block")
	writeBlock(t, dir, all, isPacked)
	b, err := blockdir.Open(dir)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, b.Close()) })
	return b
}

func describe(ls labels.Labels, all []chunks.Meta) (lines []string) {
	for _, m := range all {
		lines = append(lines, fmt.Sprintf("%s %d %d %s %x", ls, m.MinTime, m.MaxTime, m.Chunk.Encoding(), sha256.Sum256(m.Chunk.Bytes())))
	}
	return lines
}

func readAll(t testing.TB, set storage.ChunkSeriesSet) (all []series) {
	for set.Next() {
		metas, err := storage.ExpandChunks(set.At().Iterator(nil))
		require.NoError(t, err)
		all = append(all, series{set.At().Labels(), metas})
	}
	require.NoError(t, set.Err())
	return all
}

func describeAll(all []series) (lines []string) {
	for _, s := range all {
		lines = append(lines, describe(s.labels, s.chunks)...)
	}
	return lines
}

func TestEveryChunkIsRestored(t *testing.T) {
	for seed := range uint64(testkit.Cases(6, 60)) {
		want, isMixed := randomSeries(t, seed, 500, seed%2 == 1), seed%2 == 1
		b := open(t, want, true)
		require.Equal(t, describeAll(want), describeAll(readAll(t, b.AllSeries(t.Context()))), "seed %d", seed)
		sizes, isPacked := blockdir.PackedSizes(b.Meta())
		require.True(t, isPacked)
		require.Equal(t, isMixed, sizes.Unpacked > 0, "only marked chunks stay as they are")
	}
}

func selectWithin(t testing.TB, b promtsdb.BlockReader, mint, maxt int64) []series {
	q, err := promtsdb.NewBlockChunkQuerier(b, mint, maxt)
	require.NoError(t, err)
	defer q.Close()
	return readAll(t, q.Select(t.Context(), true, &storage.SelectHints{Start: mint, End: maxt, DisableTrimming: true}, &labels.Matcher{}))
}

// floatsOf returns the times and bits of the floats in an inclusive range.
func floatsOf(t testing.TB, all []chunks.Meta, mint, maxt int64) (out [][2]int64) {
	for _, m := range all {
		it := m.Chunk.Iterator(nil)
		if span, ok := m.Chunk.(packed.Span); ok {
			it = span.IteratorWithin(nil, mint, maxt)
		}
		for kind := it.Seek(mint); kind == chunkenc.ValFloat && it.AtT() <= maxt; kind = it.Next() {
			at, v := it.At()
			out = append(out, [2]int64{at, int64(math.Float64bits(v))})
		}
		require.NoError(t, it.Err())
	}
	return out
}

func TestARangeHasTheSameSamplesInEachForm(t *testing.T) {
	all, rnd := randomSeries(t, 1, 200, true), rand.New(rand.NewPCG(2, 0))
	plain, b := open(t, all, false), open(t, all, true).Files.(*packed.Block)
	for range 300 {
		some := all[rnd.IntN(len(all))].chunks
		around := some[rnd.IntN(len(some))]
		mint := []int64{around.MinTime, around.MaxTime + 1, around.MinTime/2 + around.MaxTime/2}[rnd.IntN(3)]
		maxt := mint + rnd.Int64N(1<<rnd.IntN(36))
		want, spans := selectWithin(t, plain, mint, maxt), selectWithin(t, b.Spans(), mint, maxt)
		require.Equal(t, describeAll(want), describeAll(selectWithin(t, b.Within(mint, maxt), mint, maxt)))
		floats := func(all []series) map[string][][2]int64 {
			found := map[string][][2]int64{}
			for _, s := range all {
				if samples := floatsOf(t, s.chunks, mint, maxt); samples != nil {
					found[s.labels.String()] = samples
				}
			}
			return found
		}
		require.Equal(t, floats(want), floats(spans))
	}
}

func TestASpanDependsOnlyOnItsChunks(t *testing.T) {
	all := randomSeries(t, 1, 100, false)
	spansOf := func(all []series) []series {
		return selectWithin(t, open(t, all, true).Files.(*packed.Block).Spans(), math.MinInt64, math.MaxInt64)
	}
	require.Equal(t, describeAll(spansOf(all)[59:]), describeAll(spansOf(all[59:])))
}

func TestLabelLookupsEqualThoseOfAPlainBlock(t *testing.T) {
	all := randomSeries(t, 1, 50, false)
	plain, b := open(t, all, false).Querier, open(t, all, true).Querier
	for _, ms := range [][]*labels.Matcher{
		nil,
		{labels.MustNewMatcher(labels.MatchEqual, "l1", "3")},
		{labels.MustNewMatcher(labels.MatchRegexp, "i", "0001.*"), labels.MustNewMatcher(labels.MatchEqual, "l0", "")},
		{labels.MustNewMatcher(labels.MatchEqual, "none", "x")},
	} {
		want, _, _ := plain.LabelNames(t.Context(), nil, ms...)
		got, _, err := b.LabelNames(t.Context(), nil, ms...)
		require.NoError(t, err)
		require.ElementsMatch(t, want, got)
		for _, name := range []string{"i", "l1", "none"} {
			want, _, _ = plain.LabelValues(t.Context(), name, nil, ms...)
			got, _, err = b.LabelValues(t.Context(), name, nil, ms...)
			require.NoError(t, err)
			require.True(t, slices.Equal(want, got), "%s of %s: %q instead of %q", name, ms, got, want)
		}
	}
}

func TestPrometheusRefusesAPackedBlock(t *testing.T) {
	parent := t.TempDir()
	writeBlock(t, filepath.Join(parent, ulid.ULID{1}.String()), randomSeries(t, 1, 5, false), true)
	db, err := promtsdb.OpenDBReadOnly(parent, t.TempDir(), nil)
	require.NoError(t, err)
	defer db.Close()
	_, err = db.Blocks()
	require.ErrorContains(t, err, "invalid chunk format version 129")
}

func TestEveryChangedByteIsDamage(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "block")
	meta := writeBlock(t, dir, randomSeries(t, 3, 5, true)[3:], true)
	path := filepath.Join(dir, blockdir.ChunksName, "000001")
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	for at := 0; at < len(data); at += 1 + at/16 {
		changed := slices.Clone(data)
		changed[at] ^= 0x10
		for _, broken := range [][]byte{changed, data[:at]} {
			require.NoError(t, os.WriteFile(path, broken, 0o600))
			_, err := blockdir.Check(t.Context(), dir, meta.ULID)
			require.ErrorIs(t, err, blockdir.ErrDamaged, "at %d of %d", at, len(broken))
		}
	}
}

var writeGolden = flag.Bool("write-golden", false, "add testdata/packed-1, which must never change once it is released")

// The digest was taken from the chunks that Prometheus' appender has written.
func TestTheGoldenBlockIsRestored(t *testing.T) {
	const dir = "testdata/packed-1"
	digest := func(all []series) string {
		return fmt.Sprintf("%x\n", sha256.Sum256(fmt.Append(nil, describeAll(all))))
	}
	if *writeGolden {
		all := randomSeries(t, 7, 60, true)
		writeBlock(t, dir, all, true)
		require.NoError(t, os.WriteFile(dir+".sha256", []byte(digest(all)), 0o600))
	}
	want, err := os.ReadFile(dir + ".sha256")
	require.NoError(t, err)
	b, err := blockdir.Open(dir)
	require.NoError(t, err)
	defer b.Close()
	require.IsType(t, &packed.Block{}, b.Files)
	require.Equal(t, string(want), digest(readAll(t, b.AllSeries(t.Context()))))
}

// FuzzSpan requires that a span either fails, or has the same samples in its restored chunks and in each of its ranges.
func FuzzSpan(f *testing.F) {
	b := open(f, randomSeries(f, 1, 20, false), true).Files.(*packed.Block)
	for _, s := range selectWithin(f, b.Spans(), math.MinInt64, math.MaxInt64) {
		f.Add(s.chunks[0].Chunk.Bytes(), s.chunks[0].MinTime+1, s.chunks[0].MaxTime-1)
	}
	f.Fuzz(func(t *testing.T, data []byte, mint, maxt int64) {
		var d packed.Decoder
		partErr := d.Decode(data, mint, maxt)
		require.LessOrEqual(t, len(d.Times), packed.MaxSamples)
		restored, err := packed.Span(data).Chunks()
		if err != nil {
			return
		}
		require.NoError(t, partErr)
		require.Equal(t, floatsOf(t, restored, mint, maxt), floatsOf(t, []chunks.Meta{{Chunk: packed.Span(data)}}, mint, maxt))
	})
}
