package blockdir

import (
	"fmt"
	"slices"
	"strings"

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

const (
	// originalsHint precedes the result of Originals.
	originalsHint = "muster-originals:"
	// maxOriginals is the number of blocks above which a merged block counts as an original. It fits a day of blocks.
	maxOriginals = 32
)

// Original is a local block as it was before any merge or erasure. MaxTime is exclusive.
type Original struct {
	ID               string
	MinTime, MaxTime int64
}

// originalFormat is the form of an Original in a list that is separated by spaces.
const originalFormat = "%d,%d,%s"

// ParseOriginals decodes a result of Originals, and returns nil if it is invalid.
func ParseOriginals(list string) (all []Original) {
	for text := range strings.FieldsSeq(list) {
		var o Original
		if _, err := fmt.Sscanf(text, originalFormat, &o.MinTime, &o.MaxTime, &o.ID); err != nil {
			return nil
		}
		all = append(all, o)
	}
	return all
}

// Originals lists the local blocks that merges and erasures have turned into a block, or else the block itself.
func Originals(meta promtsdb.BlockMeta) string {
	for _, hint := range meta.Compaction.Hints {
		if list, found := strings.CutPrefix(hint, originalsHint); found {
			return list
		}
	}
	return fmt.Sprintf(originalFormat, meta.MinTime, meta.MaxTime, meta.ULID)
}

// MarkOriginals records that a block has exactly the samples of the inputs that are not deleted.
func MarkOriginals(meta *promtsdb.BlockMeta, inputs ...promtsdb.BlockMeta) {
	var list []string
	for _, in := range inputs {
		list = append(list, strings.Fields(Originals(in))...)
	}
	hint := originalsHint + strings.Join(list, " ")
	if len(list) <= maxOriginals && !slices.Contains(meta.Compaction.Hints, hint) {
		meta.Compaction.Hints = append(meta.Compaction.Hints, hint)
	}
}
