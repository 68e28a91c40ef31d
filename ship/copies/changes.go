package copies

import (
	"context"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// Expiring records that the node will no longer have tenants' samples before the given times.
func (c *Copies) Expiring(ends map[tsdb.Key]int64) { c.holdings.NoteExpired(ends) }

// InheritUploads records the output of a local merge as uploaded.
func (c *Copies) InheritUploads(ctx context.Context, key tsdb.Key, inputs []ulid.ULID, output ulid.ULID, install func() error) error {
	return c.node.Shipper().InheritUploads(ctx, key, inputs, output, install)
}

// MarkShipped records the erased replacement of a block as uploaded. The ledger entry keeps the delay for readers of
// the bucket. The hint in meta restores the entry if the shipper forgets it before the block is in place.
func (c *Copies) MarkShipped(key tsdb.Key, old ulid.ULID, meta *promtsdb.BlockMeta) error {
	if bucket := c.objects.ID(); !(blockdir.Block{BlockMeta: *meta}).ShippedTo(bucket) {
		blockdir.MarkShipped(meta, bucket)
	}
	e := ship.Entry{
		Tenant:      key.Tenant,
		Incarnation: key.Incarnation,
		Block:       meta.ULID,
		Merged:      true,
		Verified:    c.clock.Now().UTC(),
	}
	if !c.MayDelete(key, old) {
		e.Fetched = true // starts the delay without counting as an upload
	}
	return c.ledger.Record(e)
}
