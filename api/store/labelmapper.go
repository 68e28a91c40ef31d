package store

import (
	"context"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/tsdb/exported"
)

// labelMapper maps the stored labels of a tenant's series to the labels sent to the client.
type labelMapper struct {
	external labels.Labels  // external labels to add, except those that the request lists in without_replica_labels
	names    exported.Names // names of all external labels
	drop     []string       // label names listed in without_replica_labels
	builder  *labels.Builder
}

func newLabelMapper(external labels.Labels, drop []string) *labelMapper {
	return &labelMapper{
		external: labels.NewBuilder(external).Del(drop...).Labels(),
		names:    exported.NamesOf(external),
		drop:     drop,
		builder:  labels.NewBuilder(labels.EmptyLabels()),
	}
}

// apply returns a series' labels as they are sent to the client. A stored label with the same name
// as an external label is first renamed to exported_<name>, so without_replica_labels drops
// muster's replica label and not the user's.
func (s *labelMapper) apply(stored labels.Labels) labels.Labels {
	s.builder.Reset(stored)
	s.names.Rename(s.builder)
	s.builder.Del(s.drop...)
	s.external.Range(func(l labels.Label) { s.builder.Set(l.Name, l.Value) })
	return s.builder.Labels()
}

// firstChanged returns the smallest label name that the mapping may change, or "" if it may change
// any label.
func (s *labelMapper) firstChanged() string {
	if s.external.IsEmpty() {
		return ""
	}
	return s.names.Least(s.drop...)
}

// selectSeries selects a tenant's series, sorted by the labels that are sent to the client. The
// first set holds the series that only gain external labels, in TSDB order. Each label that must be
// renamed or dropped gets an additional set, whose series must be sorted again.
func (s *labelMapper) selectSeries(ctx context.Context, q storage.ChunkQuerier, req *seriesQuery, inner []*labels.Matcher) ([]storage.ChunkSeriesSet, error) {
	touched := slices.Concat(s.names, s.drop)
	slices.Sort(touched)
	touched = slices.Compact(touched)
	set := q.Select(ctx, true, req.hints(), slices.Concat(inner, exported.Lacking(touched...))...)
	sets := []storage.ChunkSeriesSet{&extendedSet{set: set, added: pairsOf(s.external)}}
	var before []string
	for _, name := range touched {
		values, _, err := q.LabelValues(ctx, name, &storage.LabelHints{Limit: 1})
		if err != nil {
			return nil, fmt.Errorf("look up label %s: %w", name, err)
		}
		if len(values) == 0 {
			continue
		}
		chosen := slices.Concat(exported.Having(name), exported.Lacking(before...))
		for _, part := range s.names.Split(inner, "") {
			set := q.Select(ctx, true, req.hints(), slices.Concat(part.Matchers, chosen)...)
			sets = append(sets, exported.Sorted(ctx, set, s.firstChanged(), s.apply, req.account.Adjust))
		}
		before = append(before, name)
	}
	return sets, nil
}
