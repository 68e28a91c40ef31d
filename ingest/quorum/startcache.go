package quorum

import (
	"sync"
	"sync/atomic"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ring"
)

const (
	// cachedStarts is the number of start timestamps that a node caches. The cache allocates 16 MiB
	// as soon as any tenant stores zero samples.
	cachedStarts = 1 << 21
	// startWays is the associativity of the cache. Eight entries fill one CPU cache line.
	startWays = 8
)

// StartCache remembers the start timestamps that need not be sent to the replicas again, because
// all of them have stored a zero sample at that time, or a newer sample. A series carries the same
// start timestamp on every sample for as long as its process runs, so the cache avoids sending most
// of them. Evictions are harmless: replicas ignore a repeated start timestamp, because they have
// newer samples.
//
// The upper half of an entry is the upper half of the series' key, and selects the cache set. The
// lower half is a hash of the key and the start timestamp. 0 marks a free entry.
type StartCache struct {
	allocate sync.Once
	entries  []atomic.Uint64
}

// StartOf returns the cache entry for a start timestamp of a series.
func StartOf(tenant, series uint64, start int64) uint64 {
	key := uint64(ring.KeyOf(tenant, series))
	low := uint64(ring.KeyOf(key, uint64(start)))
	return key&^0xffff_ffff | low>>32 | 1
}

// ways returns the cache set in which an entry may be stored.
func (s *StartCache) ways(entry uint64) []atomic.Uint64 {
	s.allocate.Do(func() { s.entries = make([]atomic.Uint64, cachedStarts) })
	at := int(entry>>32) * startWays & (cachedStarts - 1)
	return s.entries[at : at+startWays]
}

// Known reports whether a series' start timestamp is cached, which means that all replicas have
// stored a zero sample at that time, or a newer sample.
func (s *StartCache) Known(entry uint64) bool {
	ways := s.ways(entry)
	for i := range ways {
		if ways[i].Load() == entry {
			return true
		}
	}
	return false
}

// learn adds an entry to the cache. It replaces the series' previous entry, or uses a free place,
// or evicts another series.
func (s *StartCache) learn(entry uint64) {
	ways := s.ways(entry)
	to := &ways[entry%startWays]
	for i := range ways {
		if old := ways[i].Load(); old>>32 == entry>>32 || old == 0 {
			to = &ways[i]
			break
		}
	}
	to.Store(entry)
}

// TenantSalt returns a hash of the tenant's ID and the revision at which it was created, so that a
// recreated tenant does not match old cache entries.
func TenantSalt(id string, t view.Tenant) uint64 {
	return uint64(ring.KeyOf(ring.TenantHash(id), t.Incarnation))
}

// learnStarts caches the start timestamps that every replica has stored.
func (w *write) learnStarts() {
	if w.Batch.Starts == 0 {
		return
	}
	tenant := TenantSalt(w.ID, w.Tenant)
	for n, s := range w.Batch.Series {
		if start := w.Batch.Start(s); start != 0 && w.quorum.onAllReplicas(uint32(n)) {
			w.writer.Starts.learn(StartOf(tenant, s.Hash, start))
		}
	}
}
