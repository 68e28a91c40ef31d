package tsdb

import (
	"context"
	"slices"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// This file decides when the retention or a full disk may delete a local block, from its age and from the facts that a
// Bucket reports. ship/copies/copies.go establishes these facts. A condition that does not concern the bucket belongs
// in both expired and mayDrop.

// A Bucket knows the bucket's copies of the local blocks. It has more methods than other interfaces, so that no check
// can be forgotten. Its methods may be called concurrently, and must not call the DB.
type Bucket interface {
	// Uploaded reports whether the bucket has a block's samples, so that it may be archived, or dropped for disk space.
	Uploaded(key Key, block ulid.ULID) bool
	// MayDelete reports whether the retention may delete a block. Unlike Uploaded, it waits for the bucket's readers.
	MayDelete(key Key, block ulid.ULID) bool
	// Doubted reports whether the blocks for which Uploaded returns true may be missing from the bucket.
	Doubted() bool
	// Suspected reports whether the bucket's copy of a time range may be damaged. The end is exclusive.
	Suspected(key Key, mint, maxt int64) bool
	// Expiring receives the exclusive end of tenants' expired blocks before they are deleted, possibly repeatedly.
	Expiring(ends map[Key]int64)
	// InheritUploads records a merge's output as uploaded, and calls install to archive it. It returns ErrMergeDeferred
	// if an input no longer counts as uploaded.
	InheritUploads(ctx context.Context, key Key, inputs []ulid.ULID, output ulid.ULID, install func() error) error
	// MarkShipped gives the erased replacement of an uploaded block the same state.
	MarkShipped(key Key, old ulid.ULID, replacement *promtsdb.BlockMeta) error
}

// expired returns a predicate that reports whether the retention may delete a tenant's block.
func (c *Config) expired(key Key, s Settings) func(blockSpan) bool {
	keep := s.Retention
	if s.RetentionIfFull > 0 && c.diskFull() {
		keep = s.RetentionIfFull
	}
	end := c.DeletionTime().Add(-keep).UnixMilli()
	return func(b blockSpan) bool {
		return keep > 0 && b.maxt <= end && c.shipped(key, b.id) && !c.isSuspected(key, b)
	}
}

// mayDrop reports whether an archived block may be deleted for disk space. Blocks of times that may
// still be in a head stay: they end after their newest sample, and dropping them would affect queries
// of the present.
func (t *tenant) mayDrop(b blockSpan) bool {
	c := &t.d.cfg
	return b.maxt <= c.oldestInHead() && !c.bucketMayLack(t.key, b.id) && !c.isSuspected(t.key, b)
}

// mayReclaim is like mayDrop, but excludes recent uploads, whose drop would make queries warn.
func (t *tenant) mayReclaim(b blockSpan) bool { return t.mayDrop(b) && t.d.cfg.shipped(t.key, b.id) }

// removeOld deletes the given archived blocks except the rulings that are still needed, and returns the deleted blocks.
func (t *tenant) removeOld(old []blockSpan) ([]blockSpan, error) {
	return t.files.removeArchived(old, func(b blockSpan) bool { return t.archive.isNeededRuling(b, old) })
}

// isNeededRuling reports whether a block has rulings for the time of an ordinary block that is not leaving. A merged
// block ends after its rulings, and would serve outvoted values without them.
func (a *archive) isNeededRuling(b blockSpan, leaving []blockSpan) bool {
	isOrdinary := func(o blockSpan) bool {
		read, err := blockdir.Read(a.path(o), o.id)
		return err != nil || !blockdir.Rulings.Is(read.BlockMeta)
	}
	staying := slices.DeleteFunc(a.within(b.mint, b.maxt-1), func(o blockSpan) bool { return o == b || slices.Contains(leaving, o) })
	return len(staying) > 0 && !isOrdinary(b) && slices.ContainsFunc(staying, isOrdinary)
}

// uploaded reports whether there is a bucket that has a block's samples.
func (c *Config) uploaded(key Key, id ulid.ULID) bool {
	return c.Bucket != nil && c.Bucket.Uploaded(key, id)
}

// shipped reports whether neither an upload nor a reader of the bucket needs a local block.
func (c *Config) shipped(key Key, id ulid.ULID) bool {
	return c.Bucket == nil || c.Bucket.MayDelete(key, id)
}

// awaitsUpload reports whether the shipper still needs a block. Unlike shipped, it does not wait for
// readers of the bucket, because only archived blocks can be dropped for disk space.
func (c *Config) awaitsUpload(key Key, id ulid.ULID) bool {
	return c.Bucket != nil && !c.Bucket.Uploaded(key, id)
}

// bucketMayLack is like awaitsUpload, but also returns true while the bucket is doubted.
func (c *Config) bucketMayLack(key Key, id ulid.ULID) bool {
	return c.awaitsUpload(key, id) || (c.Bucket != nil && c.Bucket.Doubted())
}

// isSuspected reports whether the bucket's copy of a block's time may be damaged.
func (c *Config) isSuspected(key Key, b blockSpan) bool {
	return c.Bucket != nil && c.Bucket.Suspected(key, b.mint, b.maxt)
}
