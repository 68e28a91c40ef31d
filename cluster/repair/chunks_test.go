package repair

import (
	"fmt"
	"math"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// chunksOf returns a node's chunks in the given minutes, exactly as they are stored.
func (b *testCluster) chunksOf(p *testNode, in diff.Minutes) (all []string) {
	mint, maxt := in.Range()
	q, err := p.DB.ChunkQuerier(b.key, mint, maxt)
	require.NoError(b.t, err)
	defer q.Close()
	for set := diff.Series(b.t.Context(), q, in); set.Next(); {
		metas, err := storage.ExpandChunks(set.At().Iterator(nil))
		require.NoError(b.t, err)
		for _, c := range metas {
			all = append(all, fmt.Sprintf("%s %d-%d %x", set.At().Labels(), c.MinTime, c.MaxTime, c.Chunk.Bytes()))
		}
	}
	return all
}

// One sample every two minutes leaves some minutes empty. Compacting the head after 20 samples
// creates chunk boundaries that re-encoding would not reproduce.
func TestAWindowIsCopiedChunkByChunkAndSentOnce(t *testing.T) {
	const steps = 60
	for name, c := range map[string]struct {
		n3Cuts, n1Lacks int // index of the sample after which n3 compacts its head, and of the sample that n1 is missing
		older           bool
		decoded         int // expected number of comparisons that have to decode samples
		n3Sends         bool
	}{
		"equal chunks":                  {20, -1, false, 0, false},
		"equal samples in other chunks": {30, -1, false, 1, false},
		"the first source lacks some":   {20, 40, false, 1, true},
		"older releases":                {20, -1, true, 2, false},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Long(t)
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, 3)
				n1, n2, n3 := b.nodes[0], b.nodes[1], b.nodes[2]
				from := time.Now().Add(-4 * time.Hour).Truncate(2 * time.Hour).UnixMilli()
				var decoded atomic.Int64
				var n3Sends atomic.Bool
				for p, cuts := range map[*testNode]int{n1: 20, n3: c.n3Cuts} {
					for step := range steps {
						at := from + int64(step)*120_000
						if p != n1 || step != c.n1Lacks {
							p.Write(b.key, apitest.Series{Labels: labels.FromStrings("i", "float"), Samples: []apitest.Sample{{T: at, V: float64(step)}}},
								apitest.Series{Labels: labels.FromStrings("i", "histogram"), Samples: []apitest.Sample{{T: at, H: tsdbutil.GenerateTestHistogram(int64(step))}}})
						}
						if step == cuts {
							require.NoError(t, p.DB.Cut(t.Context(), b.key))
						}
					}
					server := b.server(p)
					b.serve(p, stubDigests{digests: func(r *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) error {
						if r.OfChunks = r.OfChunks && !c.older; !r.OfChunks {
							decoded.Add(1)
						}
						return server.Digests(r, stream)
					}})
				}
				n3.reader.ReportShipped(func(tsdb.Key, int64, int64) string { n3Sends.Store(true); return "" })
				minutes := diff.MinutesBetween(from, from+2*time.Hour.Milliseconds()-1)
				in := diff.NewMinutes(minutes)
				n2.healer.progress.begin(len(minutes))
				require.NoError(t, n2.healer.fetchAll(t.Context(), b.State(), minutes, scope{written: periodOf(in)},
					func(_ diff.Minutes, heard comparedStores, failed bool) bool { return len(heard) == 2 && !failed }))
				require.Equal(t, map[string]int{"float": steps, "histogram": steps}, b.samples(n2))
				require.Subset(t, b.chunksOf(n2, in), b.chunksOf(n1, in))
				require.EqualValues(t, c.decoded, decoded.Load())
				require.Equal(t, c.n3Sends, n3Sends.Load())
				blocks, err := tsdb.BlocksIn(n2.DB.Path(b.key))
				require.NoError(t, err)
				stored := uint64(0)
				for _, block := range blocks {
					_, err := blockdir.Check(t.Context(), block.Dir, block.ULID)
					require.NoError(t, err)
					stored += block.Stats.NumSamples
				}
				require.EqualValues(t, 2*steps, stored)
			})
		})
	}
}

// When replicas disagree, queries return the value with the greater bit pattern, and prefer any
// value to a stale marker.
func TestSourcesThatDisagreeAreMergedAsQueriesMergeThem(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from, stale := time.Now().Add(-time.Hour).Truncate(time.Minute).UnixMilli(), math.Float64frombits(value.StaleNaN)
		for i, values := range map[int][]float64{0: {1, 9, stale, 4}, 2: {2, 3, 5, stale}} {
			s := apitest.Series{Labels: labels.FromStrings("i", "0")}
			for k, v := range values {
				s.Samples = append(s.Samples, apitest.Sample{T: from + int64(k), V: v})
			}
			b.nodes[i].Write(b.key, s)
		}
		var got []float64
		b.fetchFromAll(from, func(it chunkenc.Iterator) {
			_, v := it.At()
			got = append(got, v)
		})
		require.Equal(t, []float64{2, 9, 5, 4}, got)
	})
}

// Each source has every other histogram sample, and the buckets change and reset over time.
func TestMergedHistogramsKeepTheirValues(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		from := time.Now().Add(-time.Hour).Truncate(time.Minute).UnixMilli()
		var want, got []string
		for step := range int64(40) {
			h := tsdbutil.GenerateTestHistogram(step % 17)
			h.PositiveSpans[0].Offset = int32(step / 7)
			want = append(want, h.ToFloat(nil).String())
			b.nodes[step%2*2].Write(b.key, apitest.Series{Labels: labels.FromStrings("i", "0"), Samples: []apitest.Sample{{T: from + step, H: h}}})
		}
		b.fetchFromAll(from, func(it chunkenc.Iterator) {
			_, h := it.AtFloatHistogram(nil)
			got = append(got, h.String())
		})
		require.Equal(t, want, got)
	})
}

// fetchFromAll makes n2 fetch one minute from all other nodes concurrently, then calls visit for
// each of n2's samples.
func (b *testCluster) fetchFromAll(from int64, visit func(chunkenc.Iterator)) {
	n2, st, in := b.nodes[1], b.State(), diff.NewMinutes([]int64{diff.MinuteOf(from)})
	f := &windowFetch{fetcher: &n2.healer.fetcher, st: st, minutes: in, scope: scope{written: periodOf(in), compared: comparedStores{}}}
	f.fetchFromPeers(b.t.Context(), n2.healer.peers(st))
	require.Empty(b.t, f.errs)
	q, err := n2.DB.ChunkQuerier(b.key, from, from+60_000)
	require.NoError(b.t, err)
	defer q.Close()
	for set := q.Select(b.t.Context(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "", "")); set.Next(); {
		for it := set.At().Iterator(nil); it.Next(); {
			for samples := it.At().Chunk.Iterator(nil); samples.Next() != chunkenc.ValNone; {
				visit(samples)
			}
		}
	}
}
