package tsdb

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/prometheus/prometheus/storage"
)

// ChunkQuerier reads the tenant's samples in [mint, maxt], in milliseconds, both ends
// included. The caller closes it soon, because until then the tenant cannot be closed. A read that
// holds up a cut for minutes ends with an error. It may wait some seconds while moved series are dropped. The error is
// ErrUnknownTenant for a key that is not served, and ErrNotReady if the tenant is still
// being replayed after some seconds or could not be.
func (d *DB) ChunkQuerier(key Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	if _, err := d.find(key); err != nil {
		return nil, fmt.Errorf("query: %w", err)
	}
	return d.RepairQuerier(key, mint, maxt)
}

// RepairQuerier is ChunkQuerier that also reads a deleted tenant which can be restored.
func (d *DB) RepairQuerier(key Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	t, err := d.findAny(key)
	if err != nil {
		return nil, fmt.Errorf("query: %w", err)
	}
	if q, resting, err := t.readIdle(mint, maxt); err != nil {
		return nil, fmt.Errorf("query: %w", err)
	} else if resting {
		return q, nil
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
	e.readers.RLock()
	q, err := e.openQuerier(mint, maxt)
	e.readers.RUnlock()
	if err != nil {
		t.release(e)
		return nil, fmt.Errorf("query: %w", err)
	}
	return newQuerier(q, func() { t.release(e) }), nil
}

// openQuerier opens a querier. The caller holds readers.
func (e *engine) openQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	blocks, head, err := e.openParts(mint, maxt)
	if err != nil {
		return nil, err
	}
	return mergeChunks(append(blocks, head)), nil
}

// openParts opens a querier for each block, and one for the head. The caller holds readers, except
// in an append.
func (e *engine) openParts(mint, maxt int64) (blocks []storage.ChunkQuerier, head storage.ChunkQuerier, err error) {
	blocks, head, err = e.reads.open(e.db, mint, maxt)
	if err != nil {
		return nil, nil, err
	}
	// The archive is read after the TSDB: a block that this no longer has is archived.
	old, err := e.archive.open(mint, maxt)
	if err != nil {
		return nil, nil, errors.Join(err, closeAll(append(blocks, head)))
	}
	return append(old, blocks...), head, nil
}

// querier keeps its engine or block open until it is closed. It may be closed twice.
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
