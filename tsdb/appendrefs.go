package tsdb

import (
	"hash/maphash"

	"github.com/prometheus/prometheus/storage"
)

// refTable caches the references of known series, so that a single hash table lookup finds a
// series. The TSDB's own lookup takes two locks and reads a map, the series and its labels, which
// are scattered in memory and rarely in the CPU cache.
//
// A series is identified by 128 bits: the xxhash64 from its share, and a randomly seeded hash of
// its labels. Among a hundred million series, the probability of a collision is 1e-23. References
// are unique within an engine, and the TSDB refuses a reference whose series it has removed.
//
// The engine's writing lock guards the table.
type refTable struct {
	seed  maphash.Seed
	slots []refSlot // hash table entries; their number is a power of two
	used  int
}

type refSlot struct {
	id  seriesID
	ref storage.SeriesRef // series reference, or 0 if this hash table entry is free
}

// seriesID identifies a series in a refTable.
type seriesID struct{ hash, keyed uint64 }

const (
	minRefs = 64
	// spareRefs is the slack before a refTable is cleared: it may hold twice the number of head
	// series plus spareRefs. The references of removed series are never needed again.
	spareRefs = 1 << 12
)

func newRefTable() refTable { return refTable{seed: maphash.MakeSeed()} }

func (r *refTable) id(hash uint64, raw []byte) seriesID {
	return seriesID{hash, maphash.Bytes(r.seed, raw)}
}

// find returns the cached reference of a series, or 0 if none is cached.
func (r *refTable) find(id seriesID) storage.SeriesRef {
	if len(r.slots) == 0 {
		return 0
	}
	return r.slot(id).ref
}

// findAll appends the cached reference of each series to dst, with 0 for uncached series.
func (r *refTable) findAll(ids []seriesID, dst []storage.SeriesRef) []storage.SeriesRef {
	// The first loop does not branch on the entries that it loads, so their cache misses overlap.
	first, mask := len(dst), uint64(len(r.slots)-1)
	for i := 0; i < len(ids) && len(r.slots) > 0; i++ {
		s := &r.slots[ids[i].keyed&mask]
		dst = append(dst, s.ref^storage.SeriesRef(s.id.hash))
	}
	dst = dst[:first]
	for i := range ids {
		dst = append(dst, r.find(ids[i]))
	}
	return dst
}

// slot returns the table entry for id, or the free entry where id would be inserted.
func (r *refTable) slot(id seriesID) *refSlot {
	mask := uint64(len(r.slots) - 1)
	for at := id.keyed & mask; ; at = (at + 1) & mask {
		if s := &r.slots[at]; s.ref == 0 || s.id == id {
			return s
		}
	}
}

// put caches the reference of a series.
func (r *refTable) put(id seriesID, ref storage.SeriesRef) {
	if 4*(r.used+1) > 3*len(r.slots) {
		r.grow()
	}
	s := r.slot(id)
	if s.ref == 0 {
		r.used++
	}
	*s = refSlot{id, ref}
}

func (r *refTable) grow() {
	old := r.slots
	r.slots = make([]refSlot, max(minRefs, 2*len(old)))
	for _, s := range old {
		if s.ref != 0 {
			*r.slot(s.id) = s
		}
	}
}

// bound clears the cache of series references if it holds far more series than the head
// does.
func (r *refTable) bound(series uint64) {
	if uint64(r.used) > 2*series+spareRefs {
		r.slots, r.used = nil, 0
	}
}
