package dedup

import (
	"encoding/binary"
	"slices"

	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/tsdb/budget"
)

// Estimated memory use in bytes. The values are slightly higher than measured.
const (
	SeriesCost = 160 // per series received from a store, excluding labels and chunks
	ChunkCost  = 54  // per chunk, excluding its data: 48, and the allocator's rounding
)

// EncSpilled is the encoding of a pseudo chunk whose data is a sequence of chunks in the query's spill
// file, each with a header of spilledHeader bytes. The chunks of a series then need no heap memory,
// however many there are. Code that reads the samples or compares the bytes of chunks calls unpack
// first. Spilled chunks never leave this process.
const EncSpilled chunkenc.Encoding = 255

// spilledHeader is the size of a spilled chunk's first and last timestamp, members, length and encoding.
const spilledHeader = 8 + 8 + 4 + 4 + 1

// ChunkStore keeps the chunks of many series until the query ends. It decides for all sources of
// chunks whether their bytes stay in the heap.
type ChunkStore struct {
	Account *budget.Account
	Chunks  Slab[Chunk]
	Bytes   Slab[byte]
	packed  []byte // scratch space for pack
}

// Keep returns one list with the chunks of a series, and the heap memory in bytes that the list
// retains. The data of the kept chunks is already charged. Unless it is mapped, the data of the added
// chunks is spilled or else, if mustCopy is set, copied. keep may modify added.
func (s *ChunkStore) Keep(kept, added []Chunk, mustCopy bool) (all []Chunk, size int64) {
	added = s.Pack(added)
	for i, c := range added {
		if c.Mapped {
			continue
		}
		size += int64(len(c.Data))
		if mustCopy {
			added[i].Data = s.Bytes.Keep(c.Data...)
		}
	}
	all = s.Chunks.make(len(kept) + len(added))
	copy(all[copy(all, kept):], added)
	return all, size + int64(len(all))*ChunkCost
}

// Pack replaces the chunks that are in the heap with one spilled chunk, in place, if the query has enough data in
// the heap and the spill file has space.
func (s *ChunkStore) Pack(all []Chunk) []Chunk {
	size := 0
	for _, c := range all {
		if !c.Mapped {
			size += spilledHeader + len(c.Data)
		}
	}
	if size == 0 || !s.Account.ShouldSpill(size) {
		return all
	}
	b, one := slices.Grow(s.packed[:0], size), Chunk{MinTime: all[0].MinTime, MaxTime: all[0].MaxTime, Encoding: EncSpilled, Mapped: true}
	for _, c := range all {
		if !c.Mapped {
			b = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, uint64(c.MinTime)), uint64(c.MaxTime))
			b = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, c.Members), uint32(len(c.Data)))
			b = append(append(b, byte(c.Encoding)), c.Data...)
			one.MinTime, one.MaxTime = min(one.MinTime, c.MinTime), max(one.MaxTime, c.MaxTime)
		}
	}
	if s.packed, one.Data = b, s.Account.Spill(b); one.Data == nil {
		return all
	}
	return append(slices.DeleteFunc(all, func(c Chunk) bool { return !c.Mapped }), one)
}

// Unpack returns the chunks with each spilled chunk replaced by its contents. The result is either the
// argument itself, or is in the buffer, which unpack grows as needed.
func Unpack(all []Chunk, buffer *[]Chunk) []Chunk {
	if !slices.ContainsFunc(all, func(c Chunk) bool { return c.Encoding == EncSpilled }) {
		return all
	}
	out := (*buffer)[:0]
	for _, c := range all {
		if c.Encoding != EncSpilled {
			out = append(out, c)
			continue
		}
		for b := c.Data; len(b) > 0; {
			end := spilledHeader + int(binary.LittleEndian.Uint32(b[20:]))
			out = append(out, Chunk{
				MinTime: int64(binary.LittleEndian.Uint64(b)), MaxTime: int64(binary.LittleEndian.Uint64(b[8:])),
				Members: binary.LittleEndian.Uint32(b[16:]), Encoding: chunkenc.Encoding(b[24]), Mapped: true, Data: b[spilledHeader:end:end],
			})
			b = b[end:]
		}
	}
	*buffer = out
	return out
}
