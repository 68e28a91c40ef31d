package blockdir

import (
	"cmp"
	"context"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// WriteSeries is like Write for sorted series whose chunks take about the given number of bytes. It is not paced.
func WriteSeries(ctx context.Context, dir string, id ulid.ULID, all storage.ChunkSeriesSet, bytes int64) (promtsdb.BlockMeta, error) {
	return Write(dir, id, func(dir string) (promtsdb.BlockMeta, error) {
		w, err := NewWriter(dir, min(bytes+1<<20, chunks.DefaultChunkSegmentSize))
		if err != nil {
			return promtsdb.BlockMeta{}, err
		}
		defer w.Close()
		for err == nil && ctx.Err() == nil && all.Next() {
			var metas []chunks.Meta
			if metas, err = storage.ExpandChunks(all.At().Iterator(nil)); err == nil {
				err = w.Add(all.At().Labels(), metas)
			}
		}
		if err := cmp.Or(err, all.Err(), ctx.Err()); err != nil {
			return promtsdb.BlockMeta{}, err
		}
		return w.Finish(ctx)
	})
}
