// Package copies tells a node's storage which of its blocks have a copy in the bucket.
//
// This file and tsdb/bucket.go hold the rule for deleting a local block whose samples are still wanted. This file
// establishes the facts, and that file combines them with a block's age:
//
//	retention                      needs MayDelete, and no suspicion
//	drop for disk space            needs Uploaded, and neither a doubt nor a suspicion
//	removal of the node            needs HasCopy; other blocks are copied to another node
//
// Merges and erasures replace blocks, and a tenant's deletion removes them regardless.
//
// A state of the bucket that must keep all blocks belongs in Doubted. A new fact needs a method of tsdb.Bucket or of
// Node, so that the compiler demands it, and a row or a column in cmd/muster/server/localblocks_test.go.
package copies

import (
	"context"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/holdings"
	"github.com/muster-metrics/muster/tsdb"
)

// KeepAfterUpload is how long a block stays on local disk after its upload, regardless of retention. Thanos' Store
// Gateway syncs new blocks every 15 minutes, and until then only this node can serve the block. The ledger keeps the
// times of uploads, so restarts do not affect the delay.
const KeepAfterUpload = time.Hour

// A Node provides the facts and components that change, or are built after the storage.
type Node interface {
	Shipper() *ship.Shipper
	// IsSuspected reports whether a live member suspects a tenant's block in a time range, whose end is exclusive.
	IsSuspected(tenant string, mint, maxt int64) bool
}

// A Clock has a node's two times.
type Clock interface {
	Now() time.Time
	// DeletionTime returns the zero time while nothing may be deleted.
	DeletionTime() time.Time
}

// Copies implements tsdb.Bucket and decommission.Bucket. It is safe for concurrent use.
type Copies struct {
	ledger   *ship.Ledger
	objects  *ship.MonitoredBucket
	holdings *holdings.Record
	node     Node
	clock    Clock
}

// New returns the copies that a ledger records for a bucket.
func New(ledger *ship.Ledger, objects *ship.MonitoredBucket, record *holdings.Record, node Node, clock Clock) *Copies {
	return &Copies{ledger: ledger, objects: objects, holdings: record, node: node, clock: clock}
}

// Uploaded reports whether the bucket has a block's samples, unless it is Doubted.
func (c *Copies) Uploaded(key tsdb.Key, block ulid.ULID) bool {
	return c.ledger.Uploaded(key.Tenant, key.Incarnation, block)
}

// MayDelete reports whether a block has been in the bucket long enough for its readers to discover it.
func (c *Copies) MayDelete(key tsdb.Key, block ulid.ULID) bool {
	if c.Doubted() || c.ledger.Held() {
		return false // the bucket that got the uploads may have been lost
	}
	e, recorded := c.ledger.Entry(key.Tenant, key.Incarnation, block)
	switch {
	case e.Losses > 1: // a bucket that keeps deleting the samples must not fill the disk
		return true
	case !recorded || e.Lost:
		return false
	case e.Uploaded.IsZero() && !e.Fetched: // a block without samples is never uploaded
		return true
	default:
		return c.clock.DeletionTime().Sub(e.Verified) >= KeepAfterUpload
	}
}

// HasCopy reports whether a block is uploaded to a bucket that is not doubted.
func (c *Copies) HasCopy(key tsdb.Key, block ulid.ULID) bool {
	return !c.Doubted() && c.Uploaded(key, block)
}

// Doubted reports whether it is unconfirmed that the configured bucket is the one that got this node's uploads.
func (c *Copies) Doubted() bool { return c.ledger.Doubted() }

// Suspected reports whether the bucket's copy of a time range may be damaged.
func (c *Copies) Suspected(key tsdb.Key, mint, maxt int64) bool {
	return c.node.IsSuspected(key.Tenant, mint, maxt)
}

// Ship uploads the blocks that are missing from the bucket, and verifies them.
func (c *Copies) Ship(ctx context.Context) error {
	_, err := c.node.Shipper().Sync(ctx)
	return err
}
