package prom

import (
	"encoding/binary"
	"math/bits"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// fingerprintSet identifies the series and chunks that the querying node already has, so that other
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
type fingerprintSet []byte

const (
	seriesFactor = 0x9e3779b97f4a7c15
	maxProbes    = 32

	// maxFingerprints is the maximum number of fingerprints in one request. Each takes 12 bytes of
	// the table.
	maxFingerprints = 4 << 20
	// maxRecipients is the maximum number of members to which a node sends its fingerprints. With
	// more members, each shares too few series with the node for this to pay off.
	maxRecipients = 16
)

// fingerprints returns the fingerprints of the local series to send to the given number of other
// members, or nil if that is not worthwhile. It also returns nil for a request with a limit,
// because omitting series would change which series a member returns first. It borrows the set's size
// from the account, once for this node and once for each member.
func (s *localSeries) fingerprints(req *peerpb.SelectRequest, others int, account *budget.Account) fingerprintSet {
	n := s.chunks
	if req.SkipChunks {
		n = s.series
	}
	size := 8 * (n + n/2 + 1)
	if n == 0 || n > maxFingerprints || others == 0 || others > maxRecipients || req.Limit > 0 || !account.Borrow(int64(size*(1+others))) {
		return nil
	}
	k, unpacked := make(fingerprintSet, size), []dedup.Chunk(nil)
	for _, part := range s.parts {
		for i := range part {
			series := k.ofSeries(part[i].Lset)
			if req.SkipChunks {
				k.add(series)
			}
			for _, c := range dedup.Unpack(part[i].Chunks, &unpacked) {
				k.add(ofChunk(series, c.Encoding, c.Data))
			}
		}
	}
	return k
}

// ofSeries returns the fingerprint of a series. If the set is empty, it skips the hashing and
// returns 0.
func (k fingerprintSet) ofSeries(ls labels.Labels) uint64 {
	if len(k) == 0 {
		return 0
	}
	return xxhash.Sum64(tsdb.LabelBytes(ls))
}

func ofChunk(series uint64, e chunkenc.Encoding, data []byte) uint64 {
	return (series+uint64(e))*seriesFactor ^ xxhash.Sum64(data)
}

// cell returns the cell that holds a fingerprint, or else the empty cell in which to insert it. It
// returns nil if there is neither.
func (k fingerprintSet) cell(fingerprint uint64) []byte {
	cells := uint64(len(k) / 8)
	first, _ := bits.Mul64(fingerprint, cells)
	for i := first; i < min(first+maxProbes, cells); i++ {
		if at := binary.LittleEndian.Uint64(k[8*i:]); at == fingerprint || at == 0 {
			return k[8*i:]
		}
	}
	return nil
}

func (k fingerprintSet) add(fingerprint uint64) {
	if at := k.cell(fingerprint); at != nil {
		binary.LittleEndian.PutUint64(at, fingerprint)
	}
}

func (k fingerprintSet) has(fingerprint uint64) bool {
	at := k.cell(fingerprint)
	return at != nil && binary.LittleEndian.Uint64(at) != 0
}

func (k fingerprintSet) hasChunk(series uint64, c chunkenc.Chunk) bool {
	return len(k) > 0 && k.has(ofChunk(series, c.Encoding(), c.Bytes()))
}

// unwanted returns a filter that lets the TSDB skip a series that the querying node already has: the
// set contains all of its chunks or, when no chunks are read, the series itself. The filter lets a few
// such series through, so that the loop that builds responses still runs and can send keepalives.
func (k fingerprintSet) unwanted() tsdb.Unwanted {
	if len(k) == 0 {
		return nil
	}
	return func(ls labels.Labels, all []chunks.Meta) bool {
		const letThrough = 1024 // one in this many series is never skipped, so that keepalives are sent
		series := k.ofSeries(ls)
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
