// Package census says what series consist of: the metrics, labels and values with most of them.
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

// Cardinality says what the active series of a tenant consist of. Lists have the largest
// numbers first.
type Cardinality struct {
	Series, Chunks int64
	// MinTime and MaxTime are those of the samples in memory, in Unix milliseconds.
	MinTime, MaxTime int64
	// Metrics and Pairs count the series of each metric and of each label=value.
	Metrics, Pairs []Count
	// NewMetrics and NewPairs do so for series created after NewSince, Unix milliseconds.
	NewMetrics, NewPairs []Count
	NewSince             int64
	// Labels are those with the most values and those with the most bytes.
	Labels []LabelUse
	// LabelPairs are all pairs of a label and a value.
	LabelPairs Distinct
}

// A Count is the number of series with a name.
type Count struct {
	Name  string
	Value int64
}

// LabelUse says how many values a label has, and how many bytes its name and values take in
// all series.
type LabelUse struct {
	Name   string
	Values Distinct
	Bytes  int64
}

// A Census counts in two steps: Add notes the references of the series that count, and Count looks
// them up in the index' list of series for each label value. It needs memory for a bit of each
// series and the values of one label.
type Census struct {
	index promtsdb.IndexReader
	limit int
	out   Cardinality

	counted, created refSet // created are the new ones of the counted series
	throttle         pace.Throttle
}

// New makes a census of an index that gives at most limit entries in each list, twice as many
// labels.
func New(ix promtsdb.IndexReader, limit int) *Census { return &Census{index: ix, limit: limit} }

// Add counts a series with its number of chunks.
func (c *Census) Add(ref storage.SeriesRef, chunks int, isNew bool) {
	c.out.Series++
	c.out.Chunks += int64(chunks)
	c.counted.add(ref)
	if isNew {
		c.created.add(ref)
	}
}

// Count examines the series that were added. The times in its result are the caller's to set.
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

// count counts the series with a label value, and the new ones.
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

// largestLabels keeps the labels with the most values and those with the most bytes.
func largestLabels(all []LabelUse, limit int) []LabelUse {
	if len(all) <= limit {
		return all
	}
	slices.SortFunc(all, func(a, b LabelUse) int { return cmp.Compare(b.Values.Count(), a.Values.Count()) })
	kept, rest := all[:limit:limit], all[limit:]
	slices.SortFunc(rest, func(a, b LabelUse) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return append(kept, rest[:min(limit, len(rest))]...)
}

// topCounts keeps the largest counts.
type topCounts struct {
	most  int
	all   []Count
	floor int64 // counts that are not larger are not among them
}

// add counts series of a value, or of label=value.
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

// list sorts the counts, the largest first, and forgets those beyond the limit.
func (t *topCounts) list() []Count {
	slices.SortFunc(t.all, func(a, b Count) int { return cmp.Or(cmp.Compare(b.Value, a.Value), cmp.Compare(a.Name, b.Name)) })
	t.all = t.all[:min(len(t.all), t.most)]
	return t.all
}

// refSet is a set of series references, which lie close together. It takes a bit for each,
// and 100 bytes if they do not.
type refSet struct {
	pages map[storage.SeriesRef]*refPage
	// The last page that was used, and its number: lists of series are in ascending order.
	last *refPage
	at   storage.SeriesRef
}

// refPage has the bits of 512 references: one line of the processor's cache.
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
