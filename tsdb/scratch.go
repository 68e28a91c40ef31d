package tsdb

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/prometheus/storage"
)

// scratch is memory for the work on one share. It comes from a pool and not from the
// tenant, because of many tenants few write at a time.
type scratch struct {
	ids      []seriesID          // of the share's series, in its order
	refs     []storage.SeriesRef // what is known of these
	seen     seenTable
	waiting  []deferredSample // wait for the commit of those before them in the share
	notTaken []deferredSample // not taken at the first try
}

const keptScratch = 1 << 15 // entries; a table beyond that is left to the collector

var scratches = sync.Pool{New: func() any { return new(scratch) }}

func takeScratch() *scratch { return scratches.Get().(*scratch) }

func (s *scratch) release() {
	clear(s.waiting)
	clear(s.notTaken)
	s.waiting, s.notTaken = s.waiting[:0], s.notTaken[:0]
	if len(s.seen.index) > keptScratch || cap(s.ids) > keptScratch || cap(s.waiting) > keptScratch || cap(s.notTaken) > keptScratch {
		return
	}
	scratches.Put(s)
}

// A deferredSample is a sample that the first appender did not take. Its labels are a copy,
// which the TSDB may keep.
type deferredSample struct {
	labels      string
	hash        uint64
	ref         storage.SeriesRef // of its series, if known; 0 else
	i           int               // its place in the share, and its outcome's
	t           int64
	start       int64 // when its series says that it began; 0: it does not
	sampleValue       // what it says
	newest      bool  // refused for the value its series has at this, its newest, time
	fetched     bool  // a fetched block has the newest sample of its series at this time
	tooOld      bool  // refused for its age, the window being open
	held        bool  // read back: it is there
	differs     bool  // read back: another value is there
	startIsNew  bool  // read back: nothing is there since start
	refused     bool  // not taken by the appender that had its turn
}

// sortDeferred sorts samples by series and time, and those of equal time by their order in
// the share.
func sortDeferred(s []deferredSample) {
	slices.SortFunc(s, func(a, b deferredSample) int {
		if c := a.compareSeries(&b); c != 0 {
			return c
		}
		return cmp.Or(cmp.Compare(a.t, b.t), cmp.Compare(a.i, b.i))
	})
}

func (s *deferredSample) compareSeries(o *deferredSample) int {
	if c := cmp.Compare(s.hash, o.hash); c != 0 {
		return c
	}
	return strings.Compare(s.labels, o.labels)
}

// seenTable remembers the series of which the open appender has samples. It is a hash table
// of places in a list, small enough for the processor's cache.
type seenTable struct {
	index   []uint32 // place in entries + 1; 0: free
	entries []seenEntry
}

type seenEntry struct {
	ref  storage.SeriesRef
	t    int64  // newest sample in the appender
	bits uint64 // and its value
}

// reset empties the table and makes space for n series.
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

// find gives the entry of a series; nil if there is none. It is valid until the next put.
func (s *seenTable) find(ref storage.SeriesRef) *seenEntry {
	if k := s.index[s.place(ref)]; k != 0 {
		return &s.entries[k-1]
	}
	return nil
}

// put adds a series that find does not know.
func (s *seenTable) put(ref storage.SeriesRef, t int64, bits uint64) {
	if 2*len(s.entries) >= len(s.index) {
		s.grow()
	}
	s.entries = append(s.entries, seenEntry{ref, t, bits})
	s.index[s.place(ref)] = uint32(len(s.entries))
}

// place is where the series is, or where it belongs.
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
