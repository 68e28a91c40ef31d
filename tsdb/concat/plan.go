// Package concat joins local blocks whose time ranges do not overlap. The output has exactly the chunks of its inputs,
// and their origin, so digests and votes do not change, and replicas need not join the same blocks.
package concat

import (
	"cmp"
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"

	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

const (
	// maxInputs limits the blocks that are open at once. Longer runs are joined in several passes.
	maxInputs = 32
	// A block above largeBytes is copied only if it grows by a third, so that a copy target, which adds one small block
	// after another, does not cause a copy for each.
	largeBytes = 32 << 20
	// These estimate the heap that writing an index needs, in bytes.
	heapPerSeries = 32
	heapPerSymbol = 192
)

// Cost holds the resources for copying blocks.
type Cost struct {
	Bytes      int64 // size of all files, if they are plain
	SavedBytes int64 // by packing
	IndexBytes int64
	HeapBytes  int64 // without the writer's fixed buffers; assumes that no two blocks share a series or a label
	Files      int64
}

// Input is a block that may be joined.
type Input struct {
	blockdir.Block
	Cost
}

// Read returns the Input for the block in dir.
func Read(dir string) (Input, error) {
	b, err := blockdir.Read(dir, blockdir.IDOf(dir))
	if err != nil {
		return Input{}, err
	}
	cost, err := indexCost(filepath.Join(dir, blockdir.IndexName))
	if err != nil {
		return Input{}, err
	}
	cost.HeapBytes += heapPerSeries * int64(b.Stats.NumSeries)
	files, err := os.ReadDir(filepath.Join(dir, blockdir.ChunksName))
	if err != nil {
		return Input{}, err
	}
	for _, file := range files {
		info, err := file.Info()
		if err != nil {
			return Input{}, err
		}
		cost.Bytes += info.Size()
		cost.Files++
	}
	if sizes, ok := blockdir.PackedSizes(b.BlockMeta); ok {
		cost.SavedBytes = cost.IndexBytes + sizes.Plain - cost.Bytes
		cost.Bytes += cost.SavedBytes
	}
	return Input{b, cost}, nil
}

func indexCost(path string) (Cost, error) {
	file, err := os.Open(path)
	if err != nil {
		return Cost{}, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return Cost{}, err
	}
	var table [8]byte // the symbol table follows the header, and starts with its size and its number of symbols
	if _, err := file.ReadAt(table[:], index.HeaderLen); err != nil {
		return Cost{}, err
	}
	size := int64(binary.BigEndian.Uint32(table[:]))
	symbols := int64(binary.BigEndian.Uint32(table[4:]))
	return Cost{Bytes: info.Size(), IndexBytes: info.Size(), HeapBytes: 2*size + heapPerSymbol*symbols, Files: 1}, nil
}

func (in Input) isJoinable() bool {
	return !blockdir.Rulings.Is(in.BlockMeta) && in.Compaction.Level <= 1 && in.Stats.NumTombstones == 0 && in.Stats.NumSamples > 0
}

// A Group holds the inputs of one output, in time order.
type Group []Input

// Cost returns the sum of the inputs' costs.
func (g Group) Cost() (sum Cost) {
	for _, in := range g {
		sum.Bytes += in.Bytes
		sum.SavedBytes += in.SavedBytes
		sum.IndexBytes += in.IndexBytes
		sum.HeapBytes += in.HeapBytes
		sum.Files += in.Files
	}
	return sum
}

// Limits holds the maximum Cost of a Group.
type Limits struct{ Bytes, HeapBytes int64 }

func (g Group) precedes(in Input) bool {
	last := g[len(g)-1]
	return last.MaxTime <= in.MinTime && blockdir.Fetched.Is(last.BlockMeta) == blockdir.Fetched.Is(in.BlockMeta)
}

func (g Group) hasRoom(in Input, limits Limits) bool {
	cost := g.Cost()
	return len(g) < maxInputs && cost.Bytes+in.Bytes <= limits.Bytes && cost.HeapBytes+in.HeapBytes <= limits.HeapBytes
}

// withoutLarge removes the inputs that are too large to be copied for the sake of the others.
func (g Group) withoutLarge() Group {
	for {
		limit := max(largeBytes, g.Cost().Bytes*3/4)
		i := slices.IndexFunc(g, func(in Input) bool { return in.Bytes > limit })
		if i < 0 {
			return g
		}
		g = slices.Delete(g, i, i+1)
	}
}

// Plan returns the groups of two or more blocks to join. A plan for the resulting blocks may join them further.
func Plan(blocks []Input, limits Limits) (plan []Group) {
	blocks = slices.DeleteFunc(slices.Clone(blocks), func(in Input) bool { return !in.isJoinable() })
	slices.SortFunc(blocks, func(a, b Input) int { return cmp.Or(cmp.Compare(a.MinTime, b.MinTime), cmp.Compare(b.Bytes, a.Bytes)) })
	var open, full []Group
	for _, in := range blocks {
		switch i := slices.IndexFunc(open, func(g Group) bool { return g.precedes(in) }); {
		case i < 0:
			open = append(open, Group{in})
		case open[i].hasRoom(in, limits):
			open[i] = append(open[i], in)
		default:
			full = append(full, open[i])
			open[i] = Group{in}
		}
	}
	for _, g := range slices.Concat(full, open) {
		if g = g.withoutLarge(); len(g) > 1 {
			plan = append(plan, g)
		}
	}
	return plan
}

// PlanPacking returns a group for each plain block that can be packed.
func PlanPacking(blocks []Input, limits Limits) (plan []Group) {
	for _, in := range blocks {
		if _, isPacked := blockdir.PackedSizes(in.BlockMeta); !isPacked && in.isJoinable() && in.HeapBytes <= limits.HeapBytes {
			plan = append(plan, Group{in})
		}
	}
	return plan
}
