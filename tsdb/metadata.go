package tsdb

import (
	"context"
	"fmt"

	"github.com/muster-metrics/muster/tsdb/metricmeta"
)

// Metadata describes a metric family.
type Metadata = metricmeta.Metadata

// AppendMetadata stores metric metadata in memory and on disk. If the tenant has too many entries,
// the least recently received entries are removed.
func (d *DB) AppendMetadata(ctx context.Context, key Key, all []Metadata) error {
	t, err := d.find(key)
	if err != nil {
		return fmt.Errorf("append metadata to %s: %w", key, err)
	}
	e, err := t.acquire(ctx, true)
	if err != nil {
		return fmt.Errorf("append metadata to %s: %w", key, err)
	}
	defer t.release(e)
	if err := d.cfg.checkDisk(e.dir, d.cfg.MinFree); err != nil {
		return fmt.Errorf("append metadata to %s: %w", key, err)
	}
	if err := e.catalog.Write(all); err != nil {
		return fmt.Errorf("append metadata to %s: %w", key, err)
	}
	return nil
}

// Metadata returns the sorted metadata of the tenant's metric families. If senders describe a
// family differently, the result has every description received within a day of the newest. The
// errors are the same as for ChunkQuerier.
func (d *DB) Metadata(ctx context.Context, key Key) ([]Metadata, error) {
	if t, err := d.find(key); err == nil && t.isIdle() {
		// Read the metadata file without opening the TSDB, because one query may cover ten thousand
		// idle tenants.
		c, err := metricmeta.Open(t.dir, d.cfg.Now, d.cfg.Log)
		if err != nil {
			return nil, fmt.Errorf("query: %w", err)
		}
		return c.List(), nil
	}
	t, e, err := d.openForRead(ctx, key)
	if err != nil || e == nil {
		return nil, err
	}
	defer t.release(e)
	return e.catalog.List(), nil
}
