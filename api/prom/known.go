package prom

import (
	"encoding/binary"
	"math/bits"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/api/budget"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
)

// known is what the node that runs a query has itself, so that the other members need not send it. They still
// read all they have, and the merge has the same chunks as if they had sent them.
//
// It is a hash table of fingerprints, each in 8 bytes of little-endian order; 0 is a free place. Members
// send it, so all of this is the same in every release:
//
//	a series   xxhash64(canonical labels)
//	a chunk    (that of its series + its encoding) × seriesFactor ^ xxhash64(its bytes)
//	its place  fingerprint × places / 2⁶⁴, or one of the maxProbes − 1 after it
//
// What finds no free place is left out, and so is sent.
type known []byte

const (
	seriesFactor = 0x9e3779b97f4a7c15
	maxProbes    = 32

	// maxKnown bounds the fingerprints of a request, which has 12 bytes for each.
	maxKnown = 4 << 20
	// maxTold is to how many members a node tells what it has. With more, each has little in common with it.
	maxTold = 16
)

// tell returns the fingerprints of the series for so many other members; nil if that does not pay. With a
// limit it would change which series are a member's first ones.
func (s *localSeries) tell(req *peerpb.SelectRequest, others int, account *budget.Account) known {
	n := s.chunks
	if req.SkipChunks {
		n = s.series
	}
	size := 8 * (n + n/2 + 1)
	if n == 0 || n > maxKnown || others == 0 || others > maxTold || req.Limit > 0 || !account.Borrow(int64(size*(1+others))) {
		return nil
	}
	k := make(known, size)
	for _, part := range s.parts {
		for i := range part {
			series := k.ofSeries(part[i].labels)
			if req.SkipChunks {
				k.add(series)
			}
			for _, c := range part[i].chunks {
				k.add(ofChunk(series, c.encoding, c.data))
			}
		}
	}
	return k
}

// ofSeries is the fingerprint of a series. It is not computed if nothing is known.
func (k known) ofSeries(ls labels.Labels) uint64 {
	if len(k) == 0 {
		return 0
	}
	return xxhash.Sum64(tsdb.LabelBytes(ls))
}

func ofChunk(series uint64, e chunkenc.Encoding, data []byte) uint64 {
	return (series+uint64(e))*seriesFactor ^ xxhash.Sum64(data)
}

// place returns where a fingerprint is, or else where it belongs; nil if there is no such place.
func (k known) place(fingerprint uint64) []byte {
	places := uint64(len(k) / 8)
	first, _ := bits.Mul64(fingerprint, places)
	for i := first; i < min(first+maxProbes, places); i++ {
		if at := binary.LittleEndian.Uint64(k[8*i:]); at == fingerprint || at == 0 {
			return k[8*i:]
		}
	}
	return nil
}

func (k known) add(fingerprint uint64) {
	if at := k.place(fingerprint); at != nil {
		binary.LittleEndian.PutUint64(at, fingerprint)
	}
}

func (k known) has(fingerprint uint64) bool {
	at := k.place(fingerprint)
	return at != nil && binary.LittleEndian.Uint64(at) != 0
}

func (k known) hasChunk(series uint64, c chunkenc.Chunk) bool {
	return len(k) > 0 && k.has(ofChunk(series, c.Encoding(), c.Bytes()))
}

// unwanted lets the TSDB leave out series that are known, with all their chunks if it reads any. Some are let
// through, so that the batcher can show life.
func (k known) unwanted() tsdb.Unwanted {
	if len(k) == 0 {
		return nil
	}
	return func(ls labels.Labels, all []chunks.Meta) bool {
		const letThrough = 1024 // one of so many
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
