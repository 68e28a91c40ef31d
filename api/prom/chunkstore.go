package prom

import (
	"encoding/binary"
	"slices"

	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/tsdb/budget"
)

// encPacked is the encoding of a pseudo chunk whose data is a sequence of chunks in the query's spill
// file, each with a header of packedHeader bytes. The chunks of a series then need no heap memory,
// however many there are. Code that reads the samples or compares the bytes of chunks calls unpack
// first. Packed chunks never leave this process.
const encPacked chunkenc.Encoding = 255

// packedHeader is the size of a packed chunk's first and last timestamp, members, length and encoding.
const packedHeader = 8 + 8 + 4 + 4 + 1

// chunkStore keeps the chunks of many series until the query ends. It decides for all sources of
// chunks whether their bytes stay in the heap.
type chunkStore struct {
	account *budget.Account
	chunks  slab[chunk]
	bytes   slab[byte]
	packed  []byte // scratch space for pack
}

// keep returns one list with the chunks of a series, and the heap memory in bytes that the list
// retains. The data of the kept chunks is already charged. Unless it is mapped, the data of the added
// chunks is spilled or else, if mustCopy is set, copied. keep may modify added.
func (s *chunkStore) keep(kept, added []chunk, mustCopy bool) (all []chunk, size int64) {
	added = s.pack(added)
	for i, c := range added {
		if c.mapped {
			continue
		}
		if size += int64(len(c.data)); mustCopy {
			added[i].data = s.bytes.keep(c.data...)
		}
	}
	all = s.chunks.make(len(kept) + len(added))
	copy(all[copy(all, kept):], added)
	return all, size + int64(len(all))*chunkCost
}

// pack replaces the chunks that are in the heap with one packed chunk, in place, if the query has enough data in
// the heap and the spill file has space.
func (s *chunkStore) pack(all []chunk) []chunk {
	size := 0
	for _, c := range all {
		if !c.mapped {
			size += packedHeader + len(c.data)
		}
	}
	if size == 0 || !s.account.ShouldSpill(size) {
		return all
	}
	b, one := slices.Grow(s.packed[:0], size), chunk{mint: all[0].mint, maxt: all[0].maxt, encoding: encPacked, mapped: true}
	for _, c := range all {
		if !c.mapped {
			b = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, uint64(c.mint)), uint64(c.maxt))
			b = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(b, c.members), uint32(len(c.data)))
			b = append(append(b, byte(c.encoding)), c.data...)
			one.mint, one.maxt = min(one.mint, c.mint), max(one.maxt, c.maxt)
		}
	}
	if s.packed, one.data = b, s.account.Spill(b); one.data == nil {
		return all
	}
	return append(slices.DeleteFunc(all, func(c chunk) bool { return !c.mapped }), one)
}

// unpack returns the chunks with each packed chunk replaced by its contents. The result is either the
// argument itself, or is in the buffer, which unpack grows as needed.
func unpack(all []chunk, buffer *[]chunk) []chunk {
	if !slices.ContainsFunc(all, func(c chunk) bool { return c.encoding == encPacked }) {
		return all
	}
	out := (*buffer)[:0]
	for _, c := range all {
		if c.encoding != encPacked {
			out = append(out, c)
			continue
		}
		for b := c.data; len(b) > 0; {
			end := packedHeader + int(binary.LittleEndian.Uint32(b[20:]))
			out = append(out, chunk{
				mint: int64(binary.LittleEndian.Uint64(b)), maxt: int64(binary.LittleEndian.Uint64(b[8:])),
				members: binary.LittleEndian.Uint32(b[16:]), encoding: chunkenc.Encoding(b[24]), mapped: true, data: b[packedHeader:end:end],
			})
			b = b[end:]
		}
	}
	*buffer = out
	return out
}
