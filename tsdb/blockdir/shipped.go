package blockdir

import (
	"slices"

	promtsdb "github.com/prometheus/prometheus/tsdb"
)

// shippedHint begins a compaction hint in meta.json, and the bucket's ID follows. Prometheus, Thanos
// and older releases ignore hints that they do not know.
const shippedHint = "muster-shipped-to:"

// MarkShipped records in a new block's meta that the bucket with this ID has all of the block's samples,
// in the blocks from which they were fetched. An empty ID records nothing.
func MarkShipped(meta *promtsdb.BlockMeta, bucket string) {
	if bucket != "" {
		meta.Compaction.Hints = append(meta.Compaction.Hints, shippedHint+bucket)
	}
}

// ShippedTo reports whether MarkShipped has marked the block for the bucket with this ID.
func (b Block) ShippedTo(bucket string) bool {
	return slices.Contains(b.Compaction.Hints, shippedHint+bucket)
}
