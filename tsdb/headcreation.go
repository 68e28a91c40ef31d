package tsdb

import (
	"context"
	"math"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/index"
)

const (
	// newSeriesAge is how long a series counts as new.
	newSeriesAge = time.Hour
	// markEvery is the resolution with which series creation times are tracked.
	markEvery = time.Minute
)

// creations tracks when the series of a head were created. Series references increase
// monotonically, so it only records the highest reference once a minute. Series replayed from the
// WAL count as older than the first such record.
type creations struct {
	mu    sync.Mutex
	marks []creationMark // highest series reference over time, oldest first; only the first entry may be older than newSeriesAge
}

// creationMark records that all series references up to ref existed at a given time, in Unix
// milliseconds.
type creationMark struct {
	at  int64
	ref storage.SeriesRef
}

// mark records the highest series reference in the head at the given time.
func (c *creations) mark(head *promtsdb.Head, now time.Time) error {
	ix, err := head.Index()
	if err != nil {
		return err
	}
	defer ix.Close()
	name, value := index.AllPostingsKey()
	all, err := ix.Postings(context.Background(), name, value)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	at, newest := now.UnixMilli(), storage.SeriesRef(0)
	if len(c.marks) > 0 {
		newest = c.marks[len(c.marks)-1].ref
	}
	known := newest
	for more := all.Seek(newest + 1); more; more = all.Next() {
		newest = all.At()
	}
	switch {
	case len(c.marks) > 0 && newest == known:
	case len(c.marks) == 0 && newest == 0: // no series were replayed, so all creation times are known
		c.marks = []creationMark{{at: math.MinInt64}}
	default:
		c.marks = append(c.marks, creationMark{at, newest})
	}
	for len(c.marks) > 1 && c.marks[1].at <= at-newSeriesAge.Milliseconds() {
		c.marks = c.marks[1:]
	}
	return all.Err()
}

// recent returns a snapshot of the series creations within the last newSeriesAge, or since the head
// was opened if that is more recent.
func (c *creations) recent(now time.Time) creationsSince {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := creationsSince{marks: slices.Clone(c.marks), from: now.Add(-newSeriesAge).UnixMilli()}
	if len(s.marks) == 0 { // nothing is recorded yet because the head is still being opened
		s.marks = []creationMark{{at: math.MaxInt64, ref: math.MaxUint64}}
	}
	s.from = max(s.from, s.marks[0].at)
	s.ref = s.newestAt(s.from)
	return s
}

// creationsSince distinguishes recently created head series from older series.
type creationsSince struct {
	marks []creationMark
	from  int64             // start of the period in which series count as new, in Unix milliseconds
	ref   storage.SeriesRef // highest series reference at the start of the period; higher references are new series
}

// newestAt returns the highest series reference at the given time. The result may be up to
// markEvery out of date.
func (s *creationsSince) newestAt(at int64) storage.SeriesRef {
	next := sort.Search(len(s.marks), func(i int) bool { return s.marks[i].at > at })
	if next == 0 {
		return s.marks[0].ref
	}
	return s.marks[next-1].ref
}

// isNew reports whether a series was created after s.from and after the arrived argument, which is the
// time when the series' slot moved to this node. A series that was created because of that move
// therefore does not count as new.
func (s *creationsSince) isNew(ref storage.SeriesRef, arrived int64) bool {
	return ref > s.ref && (arrived <= s.from || ref > s.newestAt(arrived))
}

// markCreations records the current highest series reference of each open tenant, so that usage
// reports can count recently created series.
func (u Usage) markCreations() { u.d.eachOpen((*engine).markCreations) }

// markCreations records the highest series reference in the head. A failure is only logged: usage
// reports then undercount new series.
func (e *engine) markCreations() {
	if err := e.creations.mark(e.db.Head(), e.cfg.Now()); err != nil {
		e.cfg.Log.Warn("failed to track series creation times", "tenant", e.key.Tenant, "err", err)
	}
}
