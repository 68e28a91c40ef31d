package tsdb

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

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

// Cardinality examines the series of a key that are in a part, and gives at most limit
// entries in each list, twice as many labels. Nil: the tenant is not open. A million series
// take a second of processor time, and half of the time the processor is left to writes. It
// needs memory for a bit of each series and the values of one label.
func (d *DB) Cardinality(ctx context.Context, key Key, part Part, limit int) (*Cardinality, error) {
	t, err := d.findAny(key)
	if err != nil || part.Slots == nil {
		return nil, nil // it was deleted meanwhile
	}
	e := t.peek()
	if e == nil {
		return nil, nil
	}
	defer t.release(e)
	c, err := e.cardinality(ctx, part, limit)
	if err != nil {
		return nil, fmt.Errorf("cardinality of %s: %w", key, err)
	}
	return c, nil
}

func (e *engine) cardinality(ctx context.Context, part Part, limit int) (*Cardinality, error) {
	head := e.db.Head()
	ix, err := head.Index()
	if err != nil {
		return nil, err
	}
	defer ix.Close()
	since := e.creations.since(e.cfg.Now().Add(-newSeriesAge).UnixMilli())
	w := cardinalityWalk{
		ctx: ctx, engine: e, index: ix, limit: limit, since: since,
		out: &Cardinality{MinTime: head.MinTime(), MaxTime: head.MaxTime(), NewSince: since.from},
	}
	if err := w.selectSeries(part); err != nil || w.out.Series == 0 {
		return w.out, err
	}
	return w.out, w.countLabels()
}

// cardinalityWalk counts in two steps: it notes the references of the series that count here,
// and then looks them up in the index' list of series for each label value.
type cardinalityWalk struct {
	ctx    context.Context
	engine *engine
	index  promtsdb.IndexReader
	since  creationsSince
	limit  int
	out    *Cardinality

	counted, created refSet // created are the new ones of the counted series
	steps            int
	throttle         pace.Throttle
}

// pause lets others work from time to time, and says whether the caller has given up.
func (w *cardinalityWalk) pause() error {
	if w.steps++; w.steps%seriesPerCheck != 0 {
		return nil
	}
	w.throttle.Wait()
	return w.ctx.Err()
}

func (w *cardinalityWalk) selectSeries(part Part) error {
	name, value := index.AllPostingsKey()
	all, err := w.index.Postings(w.ctx, name, value)
	if err != nil {
		return err
	}
	builder := labels.NewScratchBuilder(0)
	var metas []chunks.Meta
	for all.Next() {
		if err := w.pause(); err != nil {
			return err
		}
		ref := all.At()
		if w.index.Series(ref, &builder, &metas) != nil {
			continue // removed meanwhile
		}
		key := w.engine.counter.keyOf(builder.Labels().Hash())
		if !part.Slots.has(key) || w.engine.counter.isUncounted(ref) {
			continue
		}
		w.out.Series++
		w.out.Chunks += int64(len(metas))
		w.counted.add(ref)
		if w.since.isNew(ref, part.arrived(key)) {
			w.created.add(ref)
		}
	}
	return all.Err()
}

func (w *cardinalityWalk) countLabels() error {
	names, err := w.index.LabelNames(w.ctx)
	if err != nil {
		return err
	}
	empty := topCounts{most: w.limit}
	metrics, pairs, newMetrics, newPairs := empty, empty, empty, empty
	var uses []LabelUse
	for _, name := range names {
		values, err := w.index.LabelValues(w.ctx, name, nil)
		if err != nil {
			return err
		}
		use, hashOfName := LabelUse{Name: name}, xxhash.Sum64String(name)
		for _, value := range values {
			if err := w.pause(); err != nil {
				return err
			}
			series, created, err := w.count(name, value)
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
			w.out.LabelPairs.add(hash ^ hashOfName)
			use.Bytes += int64(labels.SizeOfLabels(name, value, uint64(series)))
		}
		if use.Bytes > 0 {
			use.Values.pack()
			if uses = append(uses, use); len(uses) > 4*w.limit {
				uses = largestLabels(uses, w.limit)
			}
		}
	}
	w.out.LabelPairs.pack()
	w.out.Metrics, w.out.Pairs, w.out.NewMetrics, w.out.NewPairs = metrics.list(), pairs.list(), newMetrics.list(), newPairs.list()
	w.out.Labels = largestLabels(uses, w.limit)
	return nil
}

// count counts the series with a label value, and the new ones.
func (w *cardinalityWalk) count(name, value string) (series, created int64, err error) {
	p, err := w.index.Postings(w.ctx, name, value)
	if err != nil {
		return 0, 0, err
	}
	for p.Next() {
		if ref := p.At(); w.counted.has(ref) {
			series++
			if w.created.has(ref) {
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
