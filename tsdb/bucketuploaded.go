package tsdb

import (
	"slices"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// Uploaded reports whether all of a tenant's samples in [mint, maxt] are in the bucket with the
// given ID. It checks the time ranges of the head and the blocks, and returns false if they are
// unknown.
func (d *DB) Uploaded(key Key, bucket string, mint, maxt int64) bool {
	return d.allBlocks(key, mint, maxt, func(b blockSpan, archived string) bool {
		if uploaded := d.cfg.uploaded(key, b.id); uploaded || archived == "" {
			return uploaded
		}
		// A block fetched from another replica may already be in the bucket, but the record of
		// uploads lists it only after the shipper's next scan. Check the block's own metadata
		// instead.
		fetched, err := blockdir.Read(archived, b.id)
		return err == nil && fetched.ShippedTo(bucket)
	})
}

// Shipped is like Uploaded, but also requires that Bucket.MayDelete allows the blocks' deletion, so that
// readers of the bucket have had time to find them.
func (d *DB) Shipped(key Key, mint, maxt int64) bool {
	return d.cfg.Bucket != nil && d.allBlocks(key, mint, maxt, func(b blockSpan, _ string) bool { return d.cfg.shipped(key, b.id) })
}

// allBlocks reports whether all of a tenant's samples in [mint, maxt] are in blocks that satisfy ok. Its
// second argument is the directory of an archived block, or "".
func (d *DB) allBlocks(key Key, mint, maxt int64, ok func(b blockSpan, archived string) bool) bool {
	t, err := d.findAny(key)
	if err != nil {
		return false
	}
	// Samples move from the head to a block and then to the archive, so checking in this order
	// misses no sample.
	blocks, idle := t.idleBlocks()
	if !idle {
		e := t.peek()
		if e == nil {
			return t.empty()
		}
		defer t.release(e)
		if e.headOverlaps(mint, maxt) {
			return false
		}
		blocks = nil
		for _, b := range e.db.Blocks() {
			blocks = append(blocks, spanOf(b.Meta()))
		}
	}
	return !slices.ContainsFunc(blocks, func(b blockSpan) bool { return b.overlaps(mint, maxt) && !ok(b, "") }) &&
		!slices.ContainsFunc(t.archive.within(mint, maxt), func(b blockSpan) bool { return !ok(b, t.archive.path(b)) })
}

// headOverlaps reports whether the head may have in-order or out-of-order samples in [mint, maxt].
func (e *engine) headOverlaps(mint, maxt int64) bool {
	h := e.db.Head()
	return h.NumSeries() > 0 && (h.MinTime() <= maxt && mint <= h.MaxTime() || h.MinOOOTime() <= maxt && mint <= h.MaxOOOTime())
}
