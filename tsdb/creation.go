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
	// markEvery is how exact that is.
	markEvery = time.Minute
)

// creations say when the series of a head were created. References of new series grow, so it
// is enough to remember the newest one of each minute. Series that a restart has replayed are
// older than the first mark.
type creations struct {
	mu    sync.Mutex
	marks []creationMark // ascending; only the first may be older than newSeriesAge
}

// creationMark says that the series up to ref were created by the time at, Unix milliseconds.
type creationMark struct {
	at  int64
	ref storage.SeriesRef
}

// mark notes the newest series of the head at a time.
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
	case len(c.marks) == 0 && newest == 0: // nothing was replayed, so nothing is missed
		c.marks = []creationMark{{at: math.MinInt64}}
	default:
		c.marks = append(c.marks, creationMark{at, newest})
	}
	for len(c.marks) > 1 && c.marks[1].at <= at-newSeriesAge.Milliseconds() {
		c.marks = c.marks[1:]
	}
	return all.Err()
}

// recent returns what is known about series that were created within newSeriesAge or, if the head
// was opened later, after that.
func (c *creations) recent(now time.Time) creationsSince {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := creationsSince{marks: slices.Clone(c.marks), from: now.Add(-newSeriesAge).UnixMilli()}
	if len(s.marks) == 0 { // the head is being opened
		s.marks = []creationMark{{at: math.MaxInt64, ref: math.MaxUint64}}
	}
	s.from = max(s.from, s.marks[0].at)
	s.ref = s.newestAt(s.from)
	return s
}

// creationsSince tells new series of a head from others.
type creationsSince struct {
	marks []creationMark
	from  int64             // Unix milliseconds
	ref   storage.SeriesRef // series with a higher reference were created after from
}

// newestAt is the newest series at a time, up to markEvery before it.
func (s *creationsSince) newestAt(at int64) storage.SeriesRef {
	next := sort.Search(len(s.marks), func(i int) bool { return s.marks[i].at > at })
	if next == 0 {
		return s.marks[0].ref
	}
	return s.marks[next-1].ref
}

// isNew says whether a series was created after from. A series that was created because its
// slot has moved here is not new.
func (s *creationsSince) isNew(ref storage.SeriesRef, arrived int64) bool {
	return ref > s.ref && (arrived <= s.from || ref > s.newestAt(arrived))
}

// markCreations notes the newest series of each open tenant.
func (u Usage) markCreations() { u.d.eachOpen((*engine).markCreations) }

// markCreations notes the newest series of the head. If it cannot, reports count fewer series as
// new, and the tenant is served all the same.
func (e *engine) markCreations() {
	if err := e.creations.mark(e.db.Head(), e.cfg.Now()); err != nil {
		e.cfg.Log.Warn("new series are not counted", "tenant", e.key.Tenant, "err", err)
	}
}
