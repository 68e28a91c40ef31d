package catalogue

import (
	"slices"

	"github.com/cespare/xxhash/v2"
)

// maxInputs limits Content.Inputs to 1 KiB. It fits two days of five nodes' blocks.
const maxInputs = 128

// Input identifies a node's local block from which a block in the bucket may have samples. The lowest bit is set if it
// has all of them that were not deleted.
type Input uint64

// InputOf returns the Input for a local block's ID.
func InputOf(id string, whole bool) Input {
	in := Input(xxhash.Sum64String(id)>>12) << 1 // 53 bits are exact in any JSON parser
	if whole {
		return in.Whole()
	}
	return in
}

// Whole returns the Input of a block that has the whole local block.
func (in Input) Whole() Input { return in | 1 }

// JoinInputs returns the sorted inputs of a merge of blocks, or nil if a block has none or there are too many.
func JoinInputs(ofBlocks ...[]Input) []Input {
	all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(ofBlocks...))))
	if len(all) > maxInputs || slices.ContainsFunc(ofBlocks, func(inputs []Input) bool { return len(inputs) == 0 }) {
		return nil
	}
	return all
}
