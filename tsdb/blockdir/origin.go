package blockdir

import (
	"slices"

	promtsdb "github.com/prometheus/prometheus/tsdb"
)

// Origin is a compaction hint in meta.json for a block whose samples did not come from senders.
type Origin string

const (
	// Fetched blocks have samples that were copied from other nodes.
	Fetched Origin = "muster-fetched"
	// Rulings blocks have the results of polls; see package vote.
	Rulings Origin = "muster-rulings"
)

// Mark records the origin in a block's metadata.
func (o Origin) Mark(meta *promtsdb.BlockMeta) {
	meta.Compaction.Hints = append(meta.Compaction.Hints, string(o))
}

// Is reports whether a block has the origin.
func (o Origin) Is(meta promtsdb.BlockMeta) bool {
	return slices.Contains(meta.Compaction.Hints, string(o))
}
