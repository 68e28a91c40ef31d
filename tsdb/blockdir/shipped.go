package blockdir

import (
	"slices"

	promtsdb "github.com/prometheus/prometheus/tsdb"
)

// shippedHint is the prefix of a compaction hint in meta.json, followed by the bucket's ID.
// Prometheus, Thanos and older releases ignore unknown hints.
const shippedHint = "muster-shipped-to:"

// MarkShipped records in a fetched block's metadata that all its samples are already in the bucket
// with the given ID, as part of the blocks they were fetched from. It does nothing if the ID is
// empty.
func MarkShipped(meta *promtsdb.BlockMeta, bucket string) {
	if bucket != "" {
		meta.Compaction.Hints = append(meta.Compaction.Hints, shippedHint+bucket)
	}
}

// ShippedTo reports whether MarkShipped has marked the block for the bucket with the given ID.
func (b Block) ShippedTo(bucket string) bool {
	return slices.Contains(b.Compaction.Hints, shippedHint+bucket)
}
