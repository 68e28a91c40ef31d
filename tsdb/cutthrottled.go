package tsdb

import (
	"context"
	"log/slog"
	"path/filepath"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// throttledCompactor pauses while it writes a head to a block, to leave CPU time for appends.
// Compacting a large head takes minutes, and nothing waits for the block.
//
// Out-of-order blocks are written without pauses, because out-of-order appends are blocked until
// they are complete (see cutOutOfOrder). So are the blocks of a salvage, which delays the opening, and those
// that free memory.
//
// It writes no block for an abandoned engine, because the next engine compacts the same samples.
type throttledCompactor struct {
	promtsdb.Compactor
	engine *engine
}

func (e *engine) newCompactor(ctx context.Context, r prometheus.Registerer, l *slog.Logger, ranges []int64, pool chunkenc.Pool, o *promtsdb.Options) (promtsdb.Compactor, error) {
	c, err := promtsdb.NewLeveledCompactorWithOptions(ctx, r, l, ranges, pool, promtsdb.LeveledCompactorOptions{
		MaxBlockChunkSegmentSize: o.MaxBlockChunkSegmentSize, EnableOverlappingCompaction: o.EnableOverlappingCompaction,
		FloatChunkEncoding: func() chunkenc.Encoding { return o.FloatChunkEncoding },
	})
	return throttledCompactor{c, e}, err
}

func (c throttledCompactor) Write(dest string, b promtsdb.BlockReader, mint, maxt int64, base *promtsdb.BlockMeta) ([]ulid.ULID, error) {
	c.engine.blockWritten.Store(false)
	defer c.engine.blockWritten.Store(true)
	if head, ok := b.(*promtsdb.RangeHead); ok {
		b = orderedHead{head, &c.engine.reads.order}
	}
	late := base != nil && base.Compaction.FromOutOfOrder()
	ids, err := c.Compactor.Write(dest, throttledBlock{b, c.engine, !late && !c.engine.urgent.Load() && c.engine.owner.Load() != nil}, mint, maxt, base)
	if late {
		c.engine.reads.wroteLate(ids, c.engine.db.Head().MaxOOOTime())
	}
	for _, id := range ids {
		dir := filepath.Join(dest, id.String())
		if err := blockdir.TrimChunks(dir, dir+unfinishedSuffix); err != nil { // the block is complete
			c.engine.cfg.Log.Warn("failed to trim chunk files", "tenant", c.engine.key.Tenant, "block", id, "err", err)
		}
	}
	return ids, err
}

// unfinishedSuffix follows a block ID in the name of a directory that the TSDB removes when it opens.
const unfinishedSuffix = ".tmp-for-creation"

type throttledBlock struct {
	promtsdb.BlockReader
	engine *engine
	pauses bool
}

func (b throttledBlock) Index() (promtsdb.IndexReader, error) {
	r, err := b.BlockReader.Index()
	return &throttledIndex{IndexReader: r, block: b}, err
}

// throttledIndex pauses between series, which the compactor reads one at a time.
type throttledIndex struct {
	promtsdb.IndexReader
	block    throttledBlock
	throttle pace.Throttle
}

func (i *throttledIndex) Series(ref storage.SeriesRef, b *labels.ScratchBuilder, chks *[]chunks.Meta) error {
	if err := i.block.engine.loss.err(); err != nil {
		return err
	}
	if i.block.pauses {
		i.throttle.Wait()
	}
	return i.IndexReader.Series(ref, b, chks)
}
