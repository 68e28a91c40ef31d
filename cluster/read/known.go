package read

import (
	"encoding/binary"
	"math/bits"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb"
)

// FingerprintSet identifies the series and chunks that the querying node already has, so that other
// members can omit them from their responses. The members still read all matching data, and the
// merged result is the same as if they had sent everything.
//
// The set is an open-addressing hash table of 8-byte little-endian fingerprints, in which 0 marks
// an empty cell. It is sent between members, so these definitions must be the same in every
// release:
//
//	series fingerprint   xxhash64(canonical labels)
//	chunk fingerprint    (series fingerprint + encoding) × seriesFactor ^ xxhash64(chunk bytes)
//	cell                 fingerprint × cells / 2⁶⁴, or one of the next maxProbes − 1 cells
//
// A fingerprint that finds no empty cell is dropped, so the members send that series or chunk.
type FingerprintSet []byte

const (
	seriesFactor = 0x9e3779b97f4a7c15
	maxProbes    = 32
)

// OfSeries returns the fingerprint of a series. If the set is empty, it skips the hashing and
// returns 0.
func (k FingerprintSet) OfSeries(ls labels.Labels) uint64 {
	if len(k) == 0 {
		return 0
	}
	return xxhash.Sum64(tsdb.LabelBytes(ls))
}

// ChunkFingerprint returns the fingerprint of a chunk of the given series.
func ChunkFingerprint(series uint64, e chunkenc.Encoding, data []byte) uint64 {
	return (series+uint64(e))*seriesFactor ^ xxhash.Sum64(data)
}

// cell returns the cell that holds a fingerprint, or else the empty cell in which to insert it. It
// returns nil if there is neither.
func (k FingerprintSet) cell(fingerprint uint64) []byte {
	cells := uint64(len(k) / 8)
	first, _ := bits.Mul64(fingerprint, cells)
	for i := first; i < min(first+maxProbes, cells); i++ {
		if at := binary.LittleEndian.Uint64(k[8*i:]); at == fingerprint || at == 0 {
			return k[8*i:]
		}
	}
	return nil
}

// Add inserts a fingerprint if the table has room for it.
func (k FingerprintSet) Add(fingerprint uint64) {
	if at := k.cell(fingerprint); at != nil {
		binary.LittleEndian.PutUint64(at, fingerprint)
	}
}

func (k FingerprintSet) has(fingerprint uint64) bool {
	at := k.cell(fingerprint)
	return at != nil && binary.LittleEndian.Uint64(at) != 0
}

func (k FingerprintSet) hasChunk(series uint64, c chunkenc.Chunk) bool {
	return len(k) > 0 && k.has(ChunkFingerprint(series, c.Encoding(), c.Bytes()))
}

// unwanted returns a filter that lets the TSDB skip a series that the querying node already has: the
// set contains all of its chunks or, when no chunks are read, the series itself. The filter lets a few
// such series through, so that the loop that builds responses still runs and can send keepalives.
func (k FingerprintSet) unwanted() tsdb.Unwanted {
	if len(k) == 0 {
		return nil
	}
	return func(ls labels.Labels, all []chunks.Meta) bool {
		const letThrough = 1024 // one in this many series is never skipped, so that keepalives are sent
		series := k.OfSeries(ls)
		if series%letThrough == 0 {
			return false
		}
		for _, m := range all {
			if !k.hasChunk(series, m.Chunk) {
				return false
			}
		}
		return len(all) > 0 || k.has(series)
	}
}
