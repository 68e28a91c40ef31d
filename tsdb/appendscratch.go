package tsdb

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/prometheus/storage"
)

// scratch holds the temporary buffers for appending one share. It is pooled rather than kept per
// tenant, because only a few of many tenants write at the same time.
type scratch struct {
	ids      []seriesID          // IDs of the share's series, in share order
	refs     []storage.SeriesRef // cached reference of each series, or 0
	seen     seenTable
	waiting  []deferredSample // samples that wait for the commit of earlier samples in the share
	rejected []deferredSample // samples that the TSDB refused on the first attempt to append them
}

const maxPooledEntries = 1 << 15 // maximum number of entries in a pooled buffer; larger buffers are discarded

var scratches = sync.Pool{New: func() any { return new(scratch) }}

func takeScratch() *scratch { return scratches.Get().(*scratch) }

func (s *scratch) release() {
	clear(s.waiting)
	clear(s.rejected)
	s.waiting, s.rejected = s.waiting[:0], s.rejected[:0]
	if len(s.seen.index) > maxPooledEntries || cap(s.ids) > maxPooledEntries || cap(s.waiting) > maxPooledEntries || cap(s.rejected) > maxPooledEntries {
		return
	}
	scratches.Put(s)
}

// A deferredSample is a sample that the first attempt did not append, and that is checked or
// appended again later. Its labels point into the share, so the TSDB must get a copy.
type deferredSample struct {
	labels string
	hash   uint64
	ref    storage.SeriesRef // series reference, or 0 if unknown
	i      int               // index in the share and in the outcome slice
	t      int64
	start  int64 // start timestamp of the series, or 0 if it has none
	sampleValue
	newest     bool // whether the sample was refused because the series' newest sample has the same timestamp and a different value
	fetched    bool // whether the timestamp equals that of the series' newest sample in a block of fetchedSamples
	tooOld     bool // whether the sample was refused for being outside the out-of-order window
	held       bool // whether the same value is already stored for this timestamp
	differs    bool // whether a different value is already stored for this timestamp
	startIsNew bool // whether the series has no stored sample between its start timestamp and this sample
	refused    bool // whether the latest attempt to append the sample failed because of its timestamp
	logged     bool // whether the sample comes from the WAL, and was therefore acknowledged
	// isNew is true if the series was not in the head, and replicated if another replica has stored the sample.
	isNew, replicated bool
}

// sortDeferred sorts samples by series, then by timestamp, then by their position in the share.
func sortDeferred(s []deferredSample) {
	slices.SortFunc(s, func(a, b deferredSample) int {
		if c := a.compareSeries(&b); c != 0 {
			return c
		}
		return cmp.Or(cmp.Compare(a.t, b.t), cmp.Compare(a.i, b.i))
	})
}

// groupByTime groups sorted samples that have the same series and timestamp.
func groupByTime(sorted []deferredSample) [][]deferredSample {
	groups := make([][]deferredSample, 0, len(sorted))
	for from, n := 0, 1; n <= len(sorted); n++ {
		if n < len(sorted) && sorted[n].t == sorted[from].t && sorted[n].compareSeries(&sorted[from]) == 0 {
			continue
		}
		groups = append(groups, sorted[from:n])
		from = n
	}
	return groups
}

func (s *deferredSample) compareSeries(o *deferredSample) int {
	if c := cmp.Compare(s.hash, o.hash); c != 0 {
		return c
	}
	return strings.Compare(s.labels, o.labels)
}

// seenTable tracks the series that have samples in the open appender. It is a hash table of indexes
// into a slice, which keeps it small enough for the CPU cache.
type seenTable struct {
	index   []uint32 // hash buckets, each holding an index into the entries slice plus 1, or 0 if free
	entries []seenEntry
}

type seenEntry struct {
	ref  storage.SeriesRef
	t    int64  // timestamp of the series' newest sample in the appender
	bits uint64 // bit pattern of the newest sample's value
}

// reset clears the table and sizes it for n series.
func (s *seenTable) reset(n int) {
	s.entries = s.entries[:0]
	size := 1024
	for size < 2*n {
		size *= 2
	}
	if size != len(s.index) {
		s.index = make([]uint32, size)
		return
	}
	clear(s.index)
}

// find returns the entry of a series, or nil if it has none. The pointer is valid until the next
// put.
func (s *seenTable) find(ref storage.SeriesRef) *seenEntry {
	if k := s.index[s.place(ref)]; k != 0 {
		return &s.entries[k-1]
	}
	return nil
}

// put adds a series that is not yet in the table.
func (s *seenTable) put(ref storage.SeriesRef, t int64, bits uint64) {
	if 2*len(s.entries) >= len(s.index) {
		s.grow()
	}
	s.entries = append(s.entries, seenEntry{ref, t, bits})
	s.index[s.place(ref)] = uint32(len(s.entries))
}

// place returns the hash bucket that holds the series, or the free bucket where it would
// be inserted.
func (s *seenTable) place(ref storage.SeriesRef) uint64 {
	mask := uint64(len(s.index) - 1)
	for at := uint64(ref) * 0x9e3779b97f4a7c15 >> 32 & mask; ; at = (at + 1) & mask {
		if k := s.index[at]; k == 0 || s.entries[k-1].ref == ref {
			return at
		}
	}
}

func (s *seenTable) grow() {
	s.index = make([]uint32, 2*len(s.index))
	for i, e := range s.entries {
		s.index[s.place(e.ref)] = uint32(i + 1)
	}
}

func failAll(s []deferredSample, out []Outcome) {
	for i := range s {
		out[s[i].i] = Failed
	}
}
