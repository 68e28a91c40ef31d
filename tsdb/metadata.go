package tsdb

import (
	"context"
	"fmt"

	"github.com/muster-metrics/muster/tsdb/catalog"
)

// Metadata describes a metric family.
type Metadata = catalog.Metadata

// AppendMetadata logs and keeps metadata. If a tenant has too much, entries that were not
// repeated for longest are removed.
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

// Metadata gives the metadata of the tenant's metric families, sorted. If senders describe
// a family differently, it has each description that was received within a day of the
// newest. Errors are those of ChunkQuerier.
func (d *DB) Metadata(ctx context.Context, key Key) ([]Metadata, error) {
	if t, err := d.find(key); err == nil && t.isIdle() {
		// A query may be about ten thousand idle tenants, and opens none of them.
		c, err := catalog.Open(t.dir, d.cfg.Now, d.cfg.Log)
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
