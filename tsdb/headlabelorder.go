package tsdb

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/pace"
)

// labelOrder caches the sort order of a head's series by labels, using 12 bytes per series. Results
// from replicas are merged in that order, and sorting by labels for each query would dominate the
// query's time. A head never reuses a reference for different labels, so the cached order stays
// valid.
type labelOrder struct {
	updating sync.Mutex
	ranks    atomic.Pointer[ranks] // cached sort order; nil until the first Select of many series
}

// ranks maps each series reference to its position in label order. It is immutable.
type ranks struct {
	refs  []storage.SeriesRef // series references in ascending order
	place []uint32            // position in label order of the reference with the same index
}

const (
	// fewSeries is the number of series up to which sorting by labels takes less than a
	// millisecond.
	fewSeries = 500
	// The cached label order is updated only for a query that selects at least 1/updateShare of the
	// head's series, because sorting that many takes as long as the update.
	updateShare = 16
)

// orderedHead is a RangeHead whose index sorts postings with a labelOrder.
type orderedHead struct {
	*promtsdb.RangeHead
	order *labelOrder
}

func (h orderedHead) Index() (promtsdb.IndexReader, error) {
	ix, err := h.RangeHead.Index()
	return orderedIndex{ix, h.order, h.NumSeries(), func() {}}, err
}

type orderedIndex struct {
	promtsdb.IndexReader
	order  *labelOrder
	series uint64 // number of series in the head
	// step is called for each series and each comparison while the cached order is updated.
	step func()
}

// progressSteps returns an orderedIndex.step that reports progress, because sorting a large head can take
// longer than other members wait for a response.
func progressSteps(ctx context.Context) func() {
	const stepsPerReport = 1024
	steps := 0
	return func() {
		steps++
		if steps%stepsPerReport == 0 {
			pace.Progress(ctx)
		}
	}
}

// SortedPostings implements promtsdb.IndexReader. The result may include series that the head has
// dropped.
func (ix orderedIndex) SortedPostings(ctx context.Context, p index.Postings) index.Postings {
	refs, err := expand(p, ix.series)
	if err != nil {
		return index.ErrPostings(err)
	}
	known := ix.order.ranks.Load()
	sorted := known.sort(refs)
	if sorted == nil && len(refs) > fewSeries && uint64(len(refs)) >= ix.series/updateShare {
		sorted = ix.order.update(ix, known).sort(refs)
	}
	if sorted == nil {
		return ix.IndexReader.SortedPostings(ctx, index.NewListPostings(refs))
	}
	return index.NewListPostings(sorted)
}

// expand returns the postings as a slice. The second argument is an approximate upper bound on
// their number, which lets the slice grow in few steps.
func expand(p index.Postings, most uint64) (refs []storage.SeriesRef, err error) {
	const growth = 8
	for p.Next() {
		if n := len(refs); n == cap(refs) && uint64(n) < most {
			refs = slices.Grow(refs, min(growth*(n+1), int(most)-n))
		}
		refs = append(refs, p.At())
	}
	return refs, p.Err()
}

// sort returns the references, which must be ascending, in label order. It returns nil if any
// reference has no rank.
func (r *ranks) sort(refs []storage.SeriesRef) []storage.SeriesRef {
	if r == nil {
		return nil
	}
	out, at := make([]storage.SeriesRef, len(refs)), 0
	for i, ref := range refs {
		if at == len(r.refs) || r.refs[at] != ref {
			skip, ok := slices.BinarySearch(r.refs[at:], ref)
			at += skip
			if !ok {
				return nil
			}
		}
		out[i] = storage.SeriesRef(r.place[at])<<32 | storage.SeriesRef(i) // sort key: rank in the high bits, input index in the low bits
		at++
	}
	slices.Sort(out)
	for i, key := range out {
		out[i] = refs[uint32(key)]
	}
	return out
}

// update recomputes the ranks of the current head series, unless another goroutine has already
// replaced the outdated ranks.
func (o *labelOrder) update(ix orderedIndex, outdated *ranks) *ranks {
	for !o.updating.TryLock() { // the other goroutine's sorting counts as progress
		ix.step()
		time.Sleep(time.Millisecond)
	}
	defer o.updating.Unlock()
	old := o.ranks.Load()
	if old != outdated {
		return old
	}
	name, value := index.AllPostingsKey()
	all, err := ix.Postings(context.Background(), name, value)
	if err != nil {
		return old
	}
	refs, err := expand(all, ix.series)
	if err != nil {
		return old
	}
	if old == nil {
		old = &ranks{}
	}
	next := old.with(ix, slices.Compact(refs))
	o.ranks.Store(next)
	return next
}

// with computes the label order of the given series. It sorts only the series that r
// does not contain, and merges them with the series whose order is already known.
func (r *ranks) with(ix orderedIndex, refs []storage.SeriesRef) *ranks {
	next := &ranks{refs: make([]storage.SeriesRef, 0, len(refs))}
	known, fresh := make([]rankedSeries, len(r.refs)), make([]rankedSeries, 0, max(0, len(refs)-len(r.refs)))
	var b labels.ScratchBuilder
	at := 0
	for _, ref := range refs {
		ix.step()
		if ix.Series(ref, &b, nil) != nil {
			continue // the series was dropped from the head
		}
		for at < len(r.refs) && r.refs[at] < ref {
			at++
		}
		s := rankedSeries{b.Labels(), len(next.refs)}
		if at < len(r.refs) && r.refs[at] == ref {
			known[r.place[at]] = s
		} else {
			fresh = append(fresh, s)
		}
		next.refs = append(next.refs, ref)
	}
	known = slices.DeleteFunc(known, func(s rankedSeries) bool { return s.labels.IsEmpty() })
	fresh = sortByLabels(fresh, ix.step)
	next.place = make([]uint32, len(next.refs))
	for place := range next.place {
		ix.step()
		from := &known
		if len(known) == 0 || len(fresh) > 0 && fresh[0].compare(known[0]) < 0 {
			from = &fresh
		}
		next.place[(*from)[0].at] = uint32(place)
		*from = (*from)[1:]
	}
	return next
}

// rankedSeries is a series whose position in label order is being computed.
type rankedSeries struct {
	labels labels.Labels
	at     int // index into ranks.refs
}

func (s rankedSeries) compare(o rankedSeries) int { return labels.Compare(s.labels, o.labels) }

// sortByLabels sorts series by their labels. It first groups them by their first label, usually the
// metric name, so that the labels of one group fit in the CPU cache while they are compared.
func sortByLabels(all []rankedSeries, step func()) []rankedSeries {
	groupOf, sizes := map[labels.Labels]int32{}, []int{}
	groups := make([]int32, len(all))
	for i, s := range all {
		step()
		first := firstLabel(s.labels)
		g, ok := groupOf[first]
		if !ok {
			g, groupOf[first], sizes = int32(len(sizes)), int32(len(sizes)), append(sizes, 0)
		}
		groups[i] = g
		sizes[g]++
	}
	out, members, at := make([]rankedSeries, len(all)), make([][]rankedSeries, len(sizes)), 0
	for _, first := range slices.SortedFunc(maps.Keys(groupOf), labels.Compare) {
		g := groupOf[first]
		members[g], at = out[at:at], at+sizes[g]
	}
	for i, g := range groups {
		members[g] = append(members[g], all[i])
	}
	for _, group := range members {
		slices.SortFunc(group, func(a, b rankedSeries) int {
			step()
			return a.compare(b)
		})
	}
	return out
}
