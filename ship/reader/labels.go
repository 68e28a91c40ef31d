package reader

import (
	"cmp"
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
)

// Labels calls visit with the values of a label in the selected series, or with their label names if name is "".
// As in Prometheus, these may include series without samples in the period. The strings may repeat, and are valid
// only during the call.
func (c *Cache) Labels(ctx context.Context, q Query, name string, visit func(string) error) error {
	emit := func(all ...string) error {
		for _, one := range all {
			if one == "" {
				continue
			}
			if err := visit(one); err != nil {
				return externalError{err}
			}
		}
		return nil
	}
	err := c.run(ctx, q, func(r *read) error { return r.labels(ctx, name, emit) })
	return withPart(err, q, func(ctx context.Context, r *read) error {
		return r.labels(ctx, name, func(...string) error { return nil })
	})
}

func (r *read) labels(ctx context.Context, name string, emit func(...string) error) error {
	if name == "" {
		return r.labelNames(ctx, emit)
	}
	return r.labelValues(ctx, name, emit)
}

// ExternalLabels returns the external labels of the query's block.
func (c *Cache) ExternalLabels(ctx context.Context, q Query) (ls labels.Labels, err error) {
	q.Matchers = nil
	err = c.run(ctx, q, func(r *read) error {
		ls = r.index.external
		return nil
	})
	return ls, withPart(err, q, func(context.Context, *read) error { return nil })
}

func (r *read) labelNames(ctx context.Context, emit func(...string) error) error {
	var names []string
	if len(r.inner) > 0 { // the series are usually smaller than the postings of all labels
		return r.eachSeries(ctx, &scan{skipChunks: true, visit: func(ls labels.Labels, _ []chunks.Meta) error {
			names = names[:0]
			ls.Range(func(l labels.Label) { names = append(names, l.Name) })
			return emit(names...)
		}})
	}
	for name := range r.index.sections {
		if _, replaced := r.external[name]; !replaced {
			names = append(names, name)
		}
	}
	for name, value := range r.external {
		if value != "" {
			names = append(names, name)
		}
	}
	return emit(names...)
}

func (r *read) labelValues(ctx context.Context, name string, emit func(...string) error) error {
	match := func(value string) bool {
		return !slices.ContainsFunc(r.inner, func(m *labels.Matcher) bool { return m.Name == name && !m.Matches(value) })
	}
	externalValue, replaced := r.external[name]
	if !replaced && !slices.ContainsFunc(r.inner, func(m *labels.Matcher) bool { return m.Name != name }) {
		for _, s := range r.index.sections[name] {
			values, _ := r.index.scan(s, match)
			if err := cmp.Or(emit(values...), ctx.Err()); err != nil {
				return err
			}
		}
		return nil
	}
	selected, err := r.postings(ctx)
	switch {
	case err != nil || index.IsEmptyPostingsType(selected):
		return err
	case replaced && selected.Next():
		return emit(externalValue)
	case replaced:
		return selected.Err()
	}
	refs, err := r.expand(selected)
	if err != nil || len(refs) == 0 {
		return err
	}
	return r.valuesOf(ctx, refs, r.index.sections[name], match, emit)
}

// expand returns the references of some postings, and charges them.
func (r *read) expand(p index.Postings) (refs []storage.SeriesRef, _ error) {
	const refCost = 10 // including spare capacity
	for p.Next() {
		if len(refs)%batchSeries == 0 {
			if err := r.charge(refCost * batchSeries); err != nil {
				return nil, err
			}
		}
		refs = append(refs, p.At())
	}
	return refs, p.Err()
}

// valuesOf emits the matching values that some series have. It fetches the postings together, but decodes
// one section at a time.
func (r *read) valuesOf(ctx context.Context, refs []storage.SeriesRef, sections []section, match func(string) bool, emit func(...string) error) error {
	var wanted []span
	for _, s := range sections {
		if _, offsets := r.index.scan(s, match); len(offsets) > 0 {
			wanted = append(wanted, span{slices.Min(offsets), slices.Max(offsets) + usualRecordBytes})
		}
	}
	if err := r.fetch(ctx, r.index.file, wanted...); err != nil {
		return err
	}
	charged := r.charged
	for one := range slices.Chunk(sections, 1) {
		values, lists, err := r.lists(ctx, one, match)
		if err != nil {
			return err
		}
		found, err := index.FindIntersectingPostings(index.NewListPostings(refs), lists)
		if err != nil {
			return err
		}
		for _, i := range found {
			if err := emit(values[i]); err != nil {
				return err
			}
		}
		r.refundTo(charged)
	}
	return nil
}
