package tsdb

import (
	"hash/maphash"
	"math"
	"sync"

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

// The head spreads its series over maps, called stripes, by reference. Series that are created
// together have consecutive references and are usually written together. With few series per
// stripe, an append therefore reads memory in order; with hundreds, every sample misses the CPU
// cache. A stripe takes 256 bytes, and their number cannot change while the TSDB is open.
const (
	minStripes   = 1 << 9  // an empty TSDB takes 0.36 MiB
	largeStripes = 1 << 14 // Prometheus' default; an empty TSDB takes 4.2 MiB
	maxStripes   = 1 << 17
	// walPerStripe is the size in bytes of the WAL of about eight series: two hours of samples every
	// 30 seconds.
	walPerStripe = 8 << 10
	// One TSDB for each memoryPerLargeHead bytes of the memory limit gets largeStripes regardless of
	// its WAL, which takes less than 1% of the limit. At most maxLargeHeads do.
	memoryPerLargeHead = 512 << 20
	maxLargeHeads      = 2
)

// chooseStripes returns the number of stripes for the head that is about to be opened. The size of
// the WAL indicates how many series the head will have. A new tenant has no WAL yet, so the first
// few TSDBs get at least largeStripes if the memory limit is known to allow it; on a node with few
// tenants, that is every TSDB. Call release when the TSDB is closed.
func (e *engine) chooseStripes() (stripes int, release func()) {
	stripes, release = largeStripes, sync.OnceFunc(func() { e.cfg.largeHeads.Add(-1) })
	limit := e.cfg.memoryLimit()
	if e.cfg.largeHeads.Add(1) > min(limit/memoryPerLargeHead, maxLargeHeads) || limit == math.MaxInt64 {
		stripes = minStripes
		release()
	}
	files, _ := logFiles(e.dir, walName) // opening the TSDB reports an unreadable WAL
	var wal int64
	for _, size := range files {
		wal += max(size, 0)
	}
	for stripes < maxStripes && int64(stripes)*walPerStripe < wal {
		stripes *= 2
	}
	return stripes, release
}
