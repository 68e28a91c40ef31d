package tsdb

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/tsdb/deleted"
)

// ChunkQuerier returns a querier over the tenant's samples in the inclusive range [mint, maxt], in
// milliseconds. The caller should close it promptly, because it keeps the tenant open. A query that
// delays a head compaction for minutes fails with an error.
//
// ChunkQuerier may block for several seconds while moved series are evicted. It returns
// ErrUnknownTenant if the tenant is not served, and ErrNotReady if the WAL replay has failed or
// does not finish within a few seconds.
func (d *DB) ChunkQuerier(key Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	d.met.reads.Inc()
	if _, err := d.find(key); err != nil {
		return nil, fmt.Errorf("query: %w", err)
	}
	return d.querierWithout(d.cfg.Deletions(key), key, mint, maxt)
}

// RepairQuerier is like ChunkQuerier, but also reads deleted tenants and series that can still be restored.
func (d *DB) RepairQuerier(key Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	return d.querierWithout(d.cfg.Deletions(key).Final(), key, mint, maxt)
}

func (d *DB) querierWithout(hidden deleted.Set, key Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	t, err := d.findAny(key)
	if err != nil {
		return nil, fmt.Errorf("query: %w", err)
	}
	hidden = hidden.ForTimes(mint, maxt, t.erasure.isErased)
	if q, idle, err := t.readIdle(mint, maxt); err != nil {
		return nil, fmt.Errorf("query: %w", err)
	} else if idle {
		return hidden.Querier(q, mint, maxt), nil
	}
	ctx, cancel := context.WithTimeout(d.ctx, readWait)
	defer cancel()
	e, err := t.acquire(ctx, false)
	if err != nil {
		return nil, fmt.Errorf("query: %w", err)
	}
	if e == nil {
		return storage.NoopChunkedQuerier(), nil
	}
	e.awaitQueryPause()
	q, err := e.openQuerier(mint, maxt)
	if err != nil {
		t.release(e)
		return nil, fmt.Errorf("query: %w", err)
	}
	return newQuerier(hidden.Querier(q, mint, maxt), func() { t.release(e) }), nil
}

// openQuerier opens a merged querier over the head and all blocks.
func (e *engine) openQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	blocks, head, err := e.openParts(mint, maxt)
	if err != nil {
		return nil, err
	}
	return mergeChunks(append(blocks, head)), nil
}

// openParts opens one querier for each block and one for the head. Queries call awaitQueryPause first.
func (e *engine) openParts(mint, maxt int64) (blocks []storage.ChunkQuerier, head storage.ChunkQuerier, err error) {
	blocks, head, err = e.reads.open(e.db, mint, maxt)
	if err != nil {
		return nil, nil, err
	}
	// Open the archive after the TSDB, so that a block that has just left the TSDB is found in the
	// archive.
	old, err := e.archive.open(mint, maxt)
	if err != nil {
		return nil, nil, errors.Join(err, closeAll(append(blocks, head)))
	}
	return append(old, blocks...), head, nil
}

// querier keeps its engine or block open until it is closed. Close is idempotent.
type querier struct {
	storage.ChunkQuerier
	close func() error
}

func newQuerier(q storage.ChunkQuerier, release func()) *querier {
	return &querier{ChunkQuerier: q, close: sync.OnceValue(func() error {
		defer release()
		return q.Close()
	})}
}

func (q *querier) Close() error { return q.close() }
