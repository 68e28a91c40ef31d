package tsdb

import (
	"bytes"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/packed"
)

func always() bool { return true }

func newPackingBed(t *testing.T, others ...[]byte) mergeBed {
	b := newMergeBed(t, others...)
	b.cfg.MayPack, b.DB.cfg.MayPack = always, always
	return b
}

func (b mergeBed) packedBlocks() (n int) {
	for _, block := range b.archived() {
		if blockdir.IsPacked(b.tenant().archive.path(block)) {
			n++
		}
	}
	return n
}

// countSpans returns how many spans a select with the function gets, and requires that none counts as mapped.
func (b mergeBed) countSpans(function string) (n int) {
	q, err := b.DB.ChunkQuerier(acme, 0, math.MaxInt64)
	require.NoError(b.t, err)
	defer q.Close()
	set := q.Select(b.t.Context(), true, &storage.SelectHints{End: math.MaxInt64, DisableTrimming: true, Func: function}, everySeries)
	for set.Next() {
		metas, err := storage.ExpandChunks(set.At().Iterator(nil))
		require.NoError(b.t, err)
		for _, m := range metas {
			require.False(b.t, m.MaxTime < b.kept[3].t && IsMapped(m))
			if m.Chunk.Encoding() == packed.EncSpan {
				n++
			}
		}
	}
	require.NoError(b.t, set.Err())
	return n
}

func TestBlocksArePackedOnceTheClusterAllowsIt(t *testing.T) {
	b := newMergeBed(t)
	before := b.storedChunks()
	b.mergeTo(1)
	require.Zero(t, b.packedBlocks())

	b.DB.cfg.MayPack = always
	b.mergeTo(1)
	require.Equal(t, 1, b.packedBlocks())
	require.ElementsMatch(t, before, b.storedChunks())
	b.requireKept()
	require.Positive(t, b.countSpans(AsSpans))
	require.Zero(t, b.countSpans(AsStored))
	require.Zero(t, b.countSpans(""))
	require.Positive(t, testutil.ToFloat64(b.DB.met.packedBytes))
	require.Zero(t, testutil.ToFloat64(b.DB.met.unpackedBytes))

	require.NoError(t, os.Remove(filepath.Join(b.tenant().archive.path(b.archived()[0]), blockdir.MetaName)))
	b.DB.MergeBlocks(t.Context())
	require.Empty(t, b.DB.DamagedBlocks(), "a packed block is not read again")
}

func TestABlockIsPackedADayAfterItsEndUnderAShortRetention(t *testing.T) {
	b := newPackingBed(t)
	b.DB.SetTenants([]Settings{{Key: acme, Retention: 3 * oneDay}}, nil)
	b.clock.ms.Store(time.UnixMilli(b.archived()[1].maxt).Add(oneDay).UnixMilli())
	b.mergeTo(3)
	require.Equal(t, 2, b.packedBlocks())
	b.requireKept()
}

func TestOnlyOldSamplesArePackedAsTheyAreAdded(t *testing.T) {
	b := newPackingBed(t)
	b.addHistogram(b.clock.now().UnixMilli(), blockdir.Fetched)
	b.addHistogram(b.kept[0].t, blockdir.Rulings)
	require.Zero(t, b.packedBlocks())
	b.addHistogram(b.kept[0].t, blockdir.Fetched)
	require.Equal(t, 1, b.packedBlocks())

	blocks, err := BlocksIn(b.tenant().dir)
	require.NoError(t, err)
	for _, block := range blocks {
		if _, isPacked := blockdir.PackedSizes(block.BlockMeta); isPacked {
			require.True(t, blockdir.Fetched.Is(block.BlockMeta))
		}
	}
	b.mergeTo(4)
}

func TestABlockThatIsTooLargeToPackIsLogged(t *testing.T) {
	b := newPackingBed(t)
	var log bytes.Buffer
	b.DB.cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
	b.DB.cfg.MemoryBudget = 1 << 10
	b.mergeTo(3)
	b.mergeTo(3)
	require.Zero(t, b.packedBlocks())
	require.Equal(t, 3, bytes.Count(log.Bytes(), []byte("too large to pack")))
}

func TestAnErasedBlockStaysPacked(t *testing.T) {
	b := newPackingBed(t, metric("login", "password", leaked))
	b.mergeTo(1)
	b.deleteLeak()
	require.NoError(t, b.erase())
	b.requireErased()
	require.Equal(t, 1, b.packedBlocks())
}

func TestADamagedPackedBlockIsQuarantined(t *testing.T) {
	b := newPackingBed(t)
	b.mergeTo(1)
	path := filepath.Join(b.tenant().archive.path(b.archived()[0]), blockdir.ChunksName, "000001")
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	data[10] ^= 1 // in a column of times
	require.NoError(t, os.WriteFile(path, data, 0o600))
	require.ErrorIs(t, b.tenant().checkBlock(t.Context(), filepath.Dir(filepath.Dir(path)), b.archived()[0].id), blockdir.ErrDamaged)
	require.Len(t, b.DB.DamagedBlocks(), 1)
}

func TestPackingWorksOnANearlyFullDisk(t *testing.T) {
	b := newPackingBed(t)
	cfg, free := &b.DB.cfg, int64(0)
	cfg.MinFree = 1 << 20
	cfg.Limits.FakeFree = func(string) (int64, bool) { return free, true }
	for _, free = range []int64{cfg.MinFree / 2, cfg.MinFree + 1} { // packing would fill the disk, or stop writes
		b.mergeTo(3)
		require.Zero(t, b.packedBlocks())
		b.clock.advance(mergeRetry)
	}

	free = cfg.MinFree - 1 // writes are refused
	b.mergeTo(3)
	require.Equal(t, 3, b.packedBlocks())
	require.Zero(t, b.DB.packingBytes.Load())

	free = 3 * cfg.MinFree
	b.clock.advance(mergeRetry)
	b.mergeTo(1)
	b.requireKept()
}
