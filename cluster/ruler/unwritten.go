package ruler

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

var errReduced = errors.New("the query is too large to include results that are not stored yet")

// Unwritten holds a group's results that may not be stored yet, oldest first. The samples of each vector have the
// same timestamp.
type Unwritten []promql.Vector

// AddTo returns a Queryable that adds the unwritten samples to the selectors for which appliesTo is true. If the storage
// reduces its series before it returns them, a selector that matches such samples fails.
func (u Unwritten) AddTo(stored storage.Queryable, reduces bool, appliesTo func([]*labels.Matcher) bool) storage.Queryable {
	if len(u) == 0 {
		return stored
	}
	return storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		q, err := stored.Querier(mint, maxt)
		return unwrittenQuerier{q, u, reduces, appliesTo}, err
	})
}

type unwrittenQuerier struct {
	storage.Querier
	unwritten Unwritten
	reduces   bool
	appliesTo func([]*labels.Matcher) bool
}

func (q unwrittenQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	series := q.unwritten.selectSeries(hints.Start, hints.End, ms)
	switch {
	case len(series) == 0 || !q.appliesTo(ms):
		return q.Querier.Select(ctx, sorted, hints, ms...)
	case q.reduces:
		return storage.ErrSeriesSet(errReduced)
	}
	raw := *hints
	raw.Func = "" // the storage must not evaluate the function without the unwritten samples
	sets := []storage.SeriesSet{q.Querier.Select(ctx, true, &raw, ms...), &seriesList{left: series}}
	return storage.NewMergeSeriesSet(sets, 0, storage.ChainedSeriesMerge)
}

func (u Unwritten) selectSeries(mint, maxt int64, ms []*labels.Matcher) []promql.Series {
	byHash := map[uint64]promql.Series{}
	for _, samples := range u {
		if samples[0].T < mint || samples[0].T > maxt {
			continue
		}
		for _, s := range samples {
			if slices.ContainsFunc(ms, func(m *labels.Matcher) bool { return !m.Matches(s.Metric.Get(m.Name)) }) {
				continue
			}
			hash := s.Metric.Hash()
			series := byHash[hash]
			series.Metric = s.Metric
			if s.H != nil {
				series.Histograms = append(series.Histograms, promql.HPoint{T: s.T, H: s.H})
			} else {
				series.Floats = append(series.Floats, promql.FPoint{T: s.T, F: s.F})
			}
			byHash[hash] = series
		}
	}
	return slices.SortedFunc(maps.Values(byHash), func(a, b promql.Series) int { return labels.Compare(a.Metric, b.Metric) })
}

// seriesList implements storage.SeriesSet.
type seriesList struct {
	current storage.Series
	left    []promql.Series
}

func (l *seriesList) Next() bool {
	if len(l.left) == 0 {
		return false
	}
	l.current = promql.NewStorageSeries(l.left[0])
	l.left = l.left[1:]
	return true
}

func (l *seriesList) At() storage.Series              { return l.current }
func (*seriesList) Err() error                        { return nil }
func (*seriesList) Warnings() annotations.Annotations { return nil }
