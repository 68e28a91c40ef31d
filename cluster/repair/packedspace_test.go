package repair

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

const (
	packedDays    = 4
	packedScrape  = 15 * time.Second
	packedSamples = int(packedDays * 24 * time.Hour / packedScrape) // per series
)

// withPackedDays runs a test on a cluster whose first two nodes have only packed blocks. It passes their size on one node.
func withPackedDays(t *testing.T, f func(t *testing.T, b *testCluster, packedBytes int64)) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		const day = 24 * time.Hour
		first := time.Now().Truncate(day).Add(day)
		time.Sleep(time.Until(first.Add((packedDays + 1) * day)))
		b.storage.MayPack = func() bool { return true }
		b.storage.MayMerge = b.storage.MayPack
		for i := range 2 {
			p := b.reopen(i, nil)
			for n := range packedDays {
				begin := first.Add(time.Duration(n) * day)
				require.NoError(t, p.DB.AddBlock(b.key, func(dir string) (promtsdb.BlockMeta, error) { return writeScrapes(t, dir, begin, begin.Add(day)) }))
			}
			p.DB.MergeBlocks(t.Context())
			b.requirePacked(p)
		}
		f(t, b, bytesIn(b.nodes[0].DB.Path(b.key)))
	})
}

// writeScrapes writes a block with the labels of a container, and with constants, rare counters and busy counters. Like
// samples of real exporters, they take about 0.3 bytes when packed.
func writeScrapes(t *testing.T, dir string, begin, end time.Time) (promtsdb.BlockMeta, error) {
	w, err := blockdir.NewWriter(dir, 1<<20)
	require.NoError(t, err)
	defer w.Close()
	for i := range series {
		random := rand.New(rand.NewPCG(uint64(i), uint64(begin.Unix())))
		value := random.IntN(1e6)
		var metas []chunks.Meta
		for at := begin; at.Before(end); {
			meta := chunks.Meta{Chunk: chunkenc.NewXORChunk(), MinTime: at.UnixMilli()}
			app, err := meta.Chunk.Appender()
			require.NoError(t, err)
			for range 120 {
				value += [...]int{0, random.IntN(16) / 15, random.IntN(100)}[i%3]
				app.Append(0, at.UnixMilli(), float64(value))
				meta.MaxTime = at.UnixMilli()
				at = at.Add(packedScrape)
			}
			metas = append(metas, meta)
		}
		ls := labels.FromStrings("__name__", "requests_total", "i", fmt.Sprintf("%03d", i), "job", "api", "namespace", "payments", "pod", "api-7c9f8d6b5")
		require.NoError(t, w.Add(ls, metas))
	}
	return w.Finish(t.Context())
}

func bytesIn(dir string) (bytes int64) {
	_ = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil //nolint:nilerr // a merge may have removed the entry
		}
		if info, err := entry.Info(); err == nil {
			bytes += info.Size()
		}
		return nil
	})
	return bytes
}

func (b *testCluster) requirePacked(p *testNode) {
	for _, block := range b.blocks(p) {
		_, isPacked := blockdir.PackedSizes(block.BlockMeta)
		require.True(b.t, isPacked, "%s has a plain block", p.Name)
	}
}

// replaceN3WithEmpty gives n3 an empty disk, and makes it a copy target. The function free returns the disk's free bytes.
// The test fails if the node has a plain block or would drop a block, before any block that it copies.
func (b *testCluster) replaceN3WithEmpty(free func() int64) *testNode {
	b.loseDisk(2, time.Now())
	b.assign()
	n3 := b.nodes[2]
	n3.copier.checkSpace = func() error {
		b.requirePacked(n3)
		b.requireNoDrop(n3)
		return checkReserve(free(), 100<<30, n3.DB.Space().KeepFree)
	}
	return n3
}

func (b *testCluster) requireNoDrop(p *testNode) {
	p.DB.Usage().MeasureDisk(b.key)
	require.Zero(b.t, len(p.DB.Space().Plan(true)), "planned drops, with %d blocks of %d bytes", len(b.blocks(p)), bytesIn(p.dir))
}

// Copies arrive in blocks of two hours, which need 1.7 times the space of the sources' blocks of a day until they are merged.
func TestAReplacedNodeReceivesAllCopiesOnADiskWithOneAndAHalfTimesThePackedSize(t *testing.T) {
	withPackedDays(t, func(t *testing.T, b *testCluster, packedBytes int64) {
		var n3 *testNode
		free := func() int64 {
			if n3 == nil {
				return maxReserve
			}
			return maxReserve + packedBytes*3/2 - bytesIn(n3.dir)
		}
		b.storage.MinFree = durable.MinFree
		b.storage.Limits = &oslimit.Limits{FakeFree: func(string) (int64, bool) { return free(), true }}
		n3 = b.replaceN3WithEmpty(free)
		if err := b.pass(n3); err != nil {
			require.ErrorIs(t, err, errLowDiskSpace)
			n3.DB.MergeBlocks(t.Context())
		}
		b.copyEpochs()
		b.requireNoDrop(n3)
		b.requireRestored(packedSamples)
	})
}

// Copying can be faster than the periodic merges, so none of them runs here.
func TestAReplacedNodeReceivesAllCopiesWithASizeLimitOfOneAndAHalfTimesThePackedSize(t *testing.T) {
	withPackedDays(t, func(t *testing.T, b *testCluster, packedBytes int64) {
		b.storage.MaxBytes = packedBytes * 3 / 2
		n3 := b.replaceN3WithEmpty(func() int64 { return maxReserve })
		n3.copier.cfg.MakeRoom = n3.DB.Space().MakeRoom
		b.copyEpochs()
		b.requireNoDrop(n3)
		b.requireRestored(packedSamples)
	})
}
