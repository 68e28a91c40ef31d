package tsdb

import (
	"context"
	"fmt"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// ReadSeries calls visit with iterators over the samples of each series, which is identified by its
// canonical label bytes. There is one iterator for each head index or block that has samples of the
// series, in no particular order. The iterators cover at least [mint, maxt] and are valid only
// during the call. Head series are found by hash, which is cheaper than a query.
func (d *DB) ReadSeries(ctx context.Context, key Key, series [][]byte, mint, maxt int64, visit func(series int, it chunkenc.Iterator)) error {
	t, err := d.find(key)
	if err != nil {
		return fmt.Errorf("read series: %w", err)
	}
	wait, cancel := context.WithTimeout(ctx, readWait)
	defer cancel()
	e, err := t.acquire(wait, false)
	if e == nil {
		return err
	}
	defer t.release(e)
	select {
	case e.writing <- struct{}{}: // hold the write lock, as an append does when it looks up stored samples
	case <-wait.Done():
		return fmt.Errorf("read series: wait for the tenant's writes: %w", wait.Err())
	}
	defer func() { <-e.writing }()
	head, err := newHeadReader(e.db, mint, maxt)
	if err != nil {
		return fmt.Errorf("read series: %w", err)
	}
	spans := make([][]deferredSample, len(series))
	for k, ls := range series {
		spans[k] = []deferredSample{{labels: string(ls), t: mint}, {t: maxt}}
		for _, index := range head.indexes {
			if it := head.find(index, spans[k]); it != nil {
				visit(k, it)
			}
		}
	}
	// List the blocks after reading the head, so that samples that a compaction truncates from the
	// head are already in a listed block.
	err = e.searchBlocks(ctx, spans, func(k int, it chunkenc.Iterator) error {
		visit(k, it)
		return nil
	})
	if err != nil {
		return fmt.Errorf("read series in a block: %w", err)
	}
	return nil
}
