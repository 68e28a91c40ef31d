package e2e

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"runtime/metrics"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

var (
	uploadSeries  = flag.Int("upload-series", 50, "number of series in TestCostOfAnUpload")
	uploadSamples = flag.Int("upload-samples", 480, "samples per series in TestCostOfAnUpload, 15 seconds apart; at most 480")
)

// TestCostOfAnUpload uploads one window with equal replicas, and one in which n2 missed ten minutes
// and was repaired. Each must cost at most 1.05 times the bytes of one copy, in three objects. It logs
// the CPU time and the heap of all nodes, which are meaningful with a large -upload-series.
func TestCostOfAnUpload(t *testing.T) {
	peakHeap := watchHeap(t)
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			testkit.Long(t)
			testkit.Bubble(t, func(t *testing.T) { measureUploads(t, nodes, *uploadSeries, peakHeap) })
		})
	}
}

func measureUploads(t *testing.T, nodes, series int, peakHeap func() uint64) {
	bucket := t.TempDir()
	b := slottedBed(t, nodes, 3, fewSlots, func(c *server.Config) {
		c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
	})
	b.cli(0, "tenant", "create", "a")
	b.cutAndShip("a")
	for w, repaired := range []bool{false, true} {
		start := time.Now().Truncate(2 * time.Hour).Add(time.Duration(2*w-8) * time.Hour).UnixMilli()
		oneCopy := t.TempDir()
		_, err := writeWindow(t, oneCopy, start, series, func(int, int) bool { return true })
		require.NoError(t, err)
		for i, n := range b.nodes {
			for _, fetched := range []bool{false, true} {
				require.NoError(t, n.node.TSDB.AddBlock(b.keyOf(i, "a"), func(dir string) (promtsdb.BlockMeta, error) {
					return writeWindow(t, dir, start, series, func(s, k int) bool {
						return (s+i)%nodes < 3 && fetched == (repaired && i == 1 && k >= 50 && k < 90)
					})
				}))
			}
		}
		known := markedBlocks(t, bucket)
		runtime.GC()
		peakHeap()
		cpu, heap := processCPU(t), peakHeap()
		uploads, err := b.nodes[0].node.Bucket.Shipper.Sync(t.Context())
		require.NoError(t, err)
		cpu, heap = processCPU(t)-cpu, max(peakHeap(), heap)-heap
		b.ship()
		require.Equal(t, 1, uploads)
		require.Equal(t, (w+1)*series*(*uploadSamples), uploadedSamples(t, bucket))
		for id := range markedBlocks(t, bucket) {
			if _, old := known[id]; !old {
				objects, size := filesIn(t, filepath.Join(bucket, id))
				_, want := filesIn(t, oneCopy)
				t.Logf("repaired %v: %.3f copies, %.2f CPU-seconds per million samples, %d MiB more live heap",
					repaired, float64(size)/float64(want), cpu.Seconds()*1e6/float64(series*(*uploadSamples)), heap>>20)
				require.Equal(t, 3, objects)
				require.LessOrEqual(t, float64(size), 1.05*float64(want))
			}
		}
	}
}

// writeWindow writes the samples for which has returns true, given the numbers of series and sample,
// in chunks of 120. The series are counters with random increments.
func writeWindow(t *testing.T, dir string, start int64, series int, has func(s, k int) bool) (promtsdb.BlockMeta, error) {
	w, err := blockdir.NewWriter(dir, 1<<20+int64(series)*1024)
	require.NoError(t, err)
	defer w.Close()
	for s := range series {
		var metas []chunks.Meta
		var app chunkenc.Appender
		random, v := rand.New(rand.NewPCG(uint64(s), 0)), 0.0
		for k := range *uploadSamples {
			at := start + int64(k)*15_000
			v += float64(random.IntN(100))
			if !has(s, k) {
				continue
			}
			if len(metas) == 0 || metas[len(metas)-1].Chunk.NumSamples() == 120 {
				metas = append(metas, chunks.Meta{MinTime: at, Chunk: chunkenc.NewXORChunk()})
				app, _ = metas[len(metas)-1].Chunk.Appender()
			}
			app.Append(0, at, v)
			metas[len(metas)-1].MaxTime = at
		}
		ls := labels.FromStrings("__name__", fmt.Sprintf("metric_%04d_total", s/2500), "instance", fmt.Sprintf("host-%04d:9100", s%2500), "job", "node")
		if err := w.Add(ls, metas); err != nil {
			return promtsdb.BlockMeta{}, err
		}
	}
	return w.Finish(t.Context())
}

func filesIn(t *testing.T, dir string) (n int, bytes int64) {
	require.NoError(t, filepath.Walk(dir, func(_ string, info os.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			n, bytes = n+1, bytes+info.Size()
		}
		return err
	}))
	return n, bytes
}

func processCPU(t *testing.T) time.Duration {
	var use syscall.Rusage
	require.NoError(t, syscall.Getrusage(syscall.RUSAGE_SELF, &use))
	return time.Duration(use.Utime.Nano() + use.Stime.Nano())
}

// watchHeap samples the live heap in real time. The returned function reports the peak since its last
// call, and may be called from a bubble.
func watchHeap(t *testing.T) func() uint64 {
	var peak atomic.Uint64
	live := func() uint64 {
		sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(sample)
		return sample[0].Value.Uint64()
	}
	go func() {
		for ; t.Context().Err() == nil; <-time.After(20 * time.Millisecond) {
			peak.Store(max(peak.Load(), live()))
		}
	}()
	return func() uint64 { return peak.Swap(live()) }
}
