package dedup

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/tsdb/packed"
)

// Chunk is an encoded chunk received from a store.
type Chunk struct {
	MinTime, MaxTime int64
	Encoding         chunkenc.Encoding
	Mapped           bool // whether the data is in a block's file or the spill file, rather than in the heap
	// Members has one bit for each member that has the chunk. It is set only when the
	// query is rerun to resolve conflicting values by majority.
	Members uint32
	Data    []byte
}

// HasFloats reports whether the chunk is an XOR chunk or a span.
func (c Chunk) HasFloats() bool { return c.Encoding == chunkenc.EncXOR || c.Encoding == packed.EncSpan }

// Equal reports whether two chunks have the same time range and bytes.
func (c Chunk) Equal(o Chunk) bool {
	return c.MinTime == o.MinTime && c.MaxTime == o.MaxTime && c.Encoding == o.Encoding && bytes.Equal(c.Data, o.Data)
}

// Disjoint reports whether the chunks are in time order and do not overlap.
func Disjoint(all []Chunk) bool {
	for i := range all[min(1, len(all)):] {
		if all[i+1].MinTime <= all[i].MaxTime {
			return false
		}
	}
	return true
}

// Distinct sorts chunks in place and removes duplicates.
func Distinct(all []Chunk) []Chunk {
	slices.SortFunc(all, func(a, b Chunk) int {
		return cmp.Or(cmp.Compare(a.MinTime, b.MinTime), cmp.Compare(a.MaxTime, b.MaxTime),
			cmp.Compare(a.Encoding, b.Encoding), bytes.Compare(a.Data, b.Data))
	})
	out := all[:0]
	for _, c := range all {
		if n := len(out); n > 0 && out[n-1].Equal(c) {
			out[n-1].Members |= c.Members
		} else {
			out = append(out, c)
		}
	}
	return out
}

// RowsOf arranges chunks into rows, within which no chunks overlap. Replicas often have identical
// chunks; duplicates are removed so that they are decoded only once.
func RowsOf(all []Chunk) [][]Chunk {
	var rows [][]Chunk
next:
	for _, c := range Distinct(slices.Clone(all)) {
		for i, row := range rows {
			if row[len(row)-1].MaxTime < c.MinTime {
				rows[i] = append(row, c)
				continue next
			}
		}
		rows = append(rows, []Chunk{c})
	}
	return rows
}
