// Package census computes cardinality statistics: the metrics, labels and label values that have
// the most series.
package census

import (
	"cmp"
	"context"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb/pace"
)

// Cardinality holds the cardinality statistics of a tenant's active series. Lists are sorted in
// descending order.
type Cardinality struct {
	Series, Chunks int64
	// MinTime and MaxTime are the time range of the head's samples, in Unix milliseconds.
	MinTime, MaxTime int64
	// Metrics and Pairs count the series of each metric and of each label=value.
	Metrics, Pairs []Count
	// NewMetrics and NewPairs count only the series created after NewSince, which is in Unix
	// milliseconds.
	NewMetrics, NewPairs []Count
	NewSince             int64
	// Labels holds the labels with the most values and the labels that use the most bytes.
	Labels []LabelUse
	// LabelPairs estimates the number of distinct label=value pairs.
	LabelPairs Distinct
}

// A Count is the number of series of one metric or label=value pair.
type Count struct {
	Name  string
	Value int64
}

// LabelUse holds the number of values of a label, and the bytes that its name and values use across
// all series.
type LabelUse struct {
	Name   string
	Values Distinct
	Bytes  int64
}

// A Census computes cardinality statistics in two steps: Add records the references of the series
// to count, and Count looks them up in the postings list of each label value. It needs one bit of
// memory per series, plus the values of one label.
type Census struct {
	index promtsdb.IndexReader
	limit int
	out   Cardinality

	counted, created refSet // all added series, and the subset that was created recently
	throttle         pace.Throttle
}

// New returns a census of an index. Each list in its result has at most limit entries, or twice as
// many for labels.
func New(ix promtsdb.IndexReader, limit int) *Census { return &Census{index: ix, limit: limit} }

// Add includes a series and its number of chunks in the census.
func (c *Census) Add(ref storage.SeriesRef, chunks int, isNew bool) {
	c.out.Series++
	c.out.Chunks += int64(chunks)
	c.counted.add(ref)
	if isNew {
		c.created.add(ref)
	}
}

// Count computes the statistics of the added series. The caller must set the time fields of the
// result.
func (c *Census) Count(ctx context.Context) (*Cardinality, error) {
	if c.out.Series == 0 {
		return &c.out, nil
	}
	return &c.out, c.countLabels(ctx)
}

func (c *Census) countLabels(ctx context.Context) error {
	names, err := c.index.LabelNames(ctx)
	if err != nil {
		return err
	}
	empty := topCounts{most: c.limit}
	metrics, pairs, newMetrics, newPairs := empty, empty, empty, empty
	var uses []LabelUse
	for _, name := range names {
		values, err := c.index.LabelValues(ctx, name, nil)
		if err != nil {
			return err
		}
		use, hashOfName := LabelUse{Name: name}, xxhash.Sum64String(name)
		for _, value := range values {
			c.throttle.Wait()
			if err := ctx.Err(); err != nil {
				return err
			}
			series, created, err := c.count(ctx, name, value)
			if err != nil {
				return err
			}
			if series == 0 {
				continue
			}
			if name == model.MetricNameLabel {
				metrics.add(series, "", value)
				newMetrics.add(created, "", value)
			}
			pairs.add(series, name, value)
			newPairs.add(created, name, value)
			hash := xxhash.Sum64String(value)
			use.Values.add(hash)
			c.out.LabelPairs.add(hash ^ hashOfName)
			use.Bytes += int64(labels.SizeOfLabels(name, value, uint64(series)))
		}
		if use.Bytes > 0 {
			use.Values.pack()
			if uses = append(uses, use); len(uses) > 4*c.limit {
				uses = largestLabels(uses, c.limit)
			}
		}
	}
	c.out.LabelPairs.pack()
	c.out.Metrics, c.out.Pairs, c.out.NewMetrics, c.out.NewPairs = metrics.list(), pairs.list(), newMetrics.list(), newPairs.list()
	c.out.Labels = largestLabels(uses, c.limit)
	return nil
}

// count returns how many added series have the given label value, and how many of them are new.
func (c *Census) count(ctx context.Context, name, value string) (series, created int64, err error) {
	p, err := c.index.Postings(ctx, name, value)
	if err != nil {
		return 0, 0, err
	}
	for p.Next() {
		if ref := p.At(); c.counted.has(ref) {
			series++
			if c.created.has(ref) {
				created++
			}
		}
	}
	return series, created, p.Err()
}

// largestLabels returns the top N labels by number of values, followed by up to N other labels with
// the most bytes, where N is the given limit.
func largestLabels(all []LabelUse, limit int) []LabelUse {
	if len(all) <= limit {
		return all
	}
	slices.SortFunc(all, func(a, b LabelUse) int { return cmp.Compare(b.Values.Count(), a.Values.Count()) })
	kept, rest := all[:limit:limit], all[limit:]
	slices.SortFunc(rest, func(a, b LabelUse) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return append(kept, rest[:min(limit, len(rest))]...)
}

// topCounts keeps the top N counts.
type topCounts struct {
	most  int
	all   []Count
	floor int64 // counts up to this value cannot be in the top N
}

// add records a count of n series for label=value, or for the value alone if label is empty.
func (t *topCounts) add(n int64, label, value string) {
	if n <= t.floor {
		return
	}
	if label != "" {
		value = label + "=" + value
	}
	if t.all = append(t.all, Count{value, n}); len(t.all) >= 2*t.most {
		t.floor = t.list()[t.most-1].Value
	}
}

// list returns the top N counts in descending order, and discards the rest.
func (t *topCounts) list() []Count {
	slices.SortFunc(t.all, func(a, b Count) int { return cmp.Or(cmp.Compare(b.Value, a.Value), cmp.Compare(a.Name, b.Name)) })
	t.all = t.all[:min(len(t.all), t.most)]
	return t.all
}

// refSet is a paged bitmap of series references. It uses one bit per reference if the references
// are dense, and about 100 bytes per reference if they are sparse.
type refSet struct {
	pages map[storage.SeriesRef]*refPage
	// Cache the most recently used page and its number, because postings are iterated in ascending
	// order.
	last *refPage
	at   storage.SeriesRef
}

// refPage is the bitmap of 512 series references, which fills one CPU cache line.
type refPage [8]uint64

func (s *refSet) page(ref storage.SeriesRef) *refPage {
	if n := ref / 512; s.at != n || s.last == nil {
		s.at, s.last = n, s.pages[n]
	}
	return s.last
}

func (s *refSet) add(ref storage.SeriesRef) {
	p := s.page(ref)
	if p == nil {
		if s.pages == nil {
			s.pages = map[storage.SeriesRef]*refPage{}
		}
		p = &refPage{}
		s.pages[ref/512], s.last = p, p
	}
	p[ref/64%8] |= 1 << (ref % 64)
}

func (s *refSet) has(ref storage.SeriesRef) bool {
	if len(s.pages) == 0 {
		return false
	}
	p := s.page(ref)
	return p != nil && p[ref/64%8]&(1<<(ref%64)) != 0
}
