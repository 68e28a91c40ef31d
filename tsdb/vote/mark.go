package vote

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// Mark states how a chunk's samples count in a poll. It is stored after the chunk's last sample, where
// Prometheus, Thanos and older releases do not read:
//
//	samples | hashes of outvoted values, 8 bytes each | their number, 1 byte | Mark | markSuffix
type Mark byte

const (
	// Original is a chunk without a mark. Its node votes for its samples.
	Original Mark = iota
	// Copy marks samples that were fetched from another node.
	Copy
	// Tied marks a value that may have been refused, because a poll found no majority.
	Tied
	// Won marks a value that has won a poll, and lists the outvoted values.
	Won
)

const (
	markSuffix  = "\x00muster-vote-v1\x00"
	maxOutvoted = 255
)

// Set returns a copy of an unmarked chunk with the mark m.
func (m Mark) Set(c chunks.Meta, outvoted ...uint64) (_ chunks.Meta, err error) {
	outvoted = outvoted[:min(len(outvoted), maxOutvoted)]
	var tail []byte
	for _, hash := range outvoted {
		tail = binary.LittleEndian.AppendUint64(tail, hash)
	}
	c.Ref = 0 // the copy is in the heap; see tsdb.IsMapped
	c.Chunk, err = chunkenc.FromData(c.Chunk.Encoding(), slices.Concat(c.Chunk.Bytes(), tail, []byte{byte(len(outvoted)), byte(m)}, []byte(markSuffix)))
	return c, err
}

// MarkOf returns the mark of an encoded chunk.
func MarkOf(chunk []byte) Mark {
	m, _ := parseMark(chunk)
	return m
}

func parseMark(chunk []byte) (m Mark, outvoted []uint64) {
	rest, ok := bytes.CutSuffix(chunk, []byte(markSuffix))
	end := len(rest) - 2
	if !ok || end < 0 || end < 8*int(rest[end]) {
		return Original, nil
	}
	for hash := range slices.Chunk(rest[end-8*int(rest[end]):end], 8) {
		outvoted = append(outvoted, binary.LittleEndian.Uint64(hash))
	}
	return Mark(rest[end+1]), outvoted
}

// AsCopy marks a chunk as a Copy, unless it has a mark.
func AsCopy(c chunks.Meta) (chunks.Meta, error) {
	if MarkOf(c.Chunk.Bytes()) != Original {
		return c, nil
	}
	return Copy.Set(c)
}

// MarkLike gives an unmarked chunk the mark of another encoded chunk, if that has one.
func MarkLike(c chunks.Meta, other []byte) (chunks.Meta, error) {
	if m, outvoted := parseMark(other); m != Original {
		return m.Set(c, outvoted...)
	}
	return c, nil
}
