package prom

import (
	"cmp"
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/api/prom/resultcache"
	"github.com/muster-metrics/muster/api/prom/summary"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// summaryID identifies the summaries that several selectors of one evaluation share, as for a sum and a count.
type summaryID struct {
	key     resultcache.Key
	windows summary.Windows
}

// summaryRead builds the summaries of one tenant's series from cached segments and from the samples of the other times.
type summaryRead struct {
	*querier
	summaryID
	grid     summary.Grid
	tenant   *clusterpb.Tenant
	matchers []*peerpb.Matcher
	period   summary.Period

	update *summaryUpdate // nil if the read bypasses the cache
	cached *summary.Table // nil if no segment is reused
	reused []bool         // whether cached has the summaries of each segment

	table *summary.Table
	// If no segment is reused, ordinary has all series with their samples, in the order of the table's rows. The table
	// then ends before the first series that cannot be summarised.
	ordinary []*dedup.Series
}

func (r *summaryRead) reusesSegments() bool { return r.cached != nil }

// run builds the table.
func (r *summaryRead) run(ctx context.Context) error {
	r.lookUp(ctx)
	isWhole, err := r.build(ctx)
	switch {
	case err != nil:
		return err
	case isWhole:
		r.update.finish(r.table)
		return nil
	}
	r.update.discard()
	if r.reusesSegments() {
		return r.runWithoutCache(ctx)
	}
	return nil
}

// runWithoutCache builds the table again, so that all series have their samples.
func (r *summaryRead) runWithoutCache(ctx context.Context) error {
	r.cached, r.reused = nil, nil
	_, err := r.build(ctx)
	return err
}

// build reads the times without reused segments, and merges all sources by their labels. It reports whether it could
// summarise all series.
func (r *summaryRead) build(ctx context.Context) (isWhole bool, _ error) {
	selected, err := r.selectMissing(ctx)
	if err != nil {
		return false, err
	}
	if !r.reusesSegments() {
		r.ordinary = selected[0]
	}
	r.useSummaries()
	r.table = summary.NewTable(r.grid, r.key.Summaries)
	sources := summarySources{cached: r.cached, reused: r.reused, selected: selected}
	series := r.table.NewSeries()
	var charged int64
	for ls, ok := sources.first(); ok; ls, ok = sources.first() {
		exists, isSupported := sources.take(ls, series)
		if !isSupported {
			return false, nil
		}
		if exists {
			r.table.Add(ls, series)
		}
		size := series.MaxBytes() + 2*r.table.Bytes() // a table is copied when it grows, and when it is trimmed
		if ctx.Err() != nil || r.charge(size-charged) != nil {
			return false, cmp.Or(ctx.Err(), r.Failure())
		}
		charged = size
	}
	return true, nil
}

// selectMissing returns the series of each period that the reused segments leave. The selects run concurrently.
func (r *summaryRead) selectMissing(ctx context.Context) ([][]*dedup.Series, error) {
	missing := r.grid.Missing(r.period, r.reused)
	if r.ChargeSelects(len(missing)) != nil {
		return nil, r.Failure()
	}
	sets := make([]storage.SeriesSet, len(missing))
	for i, p := range missing {
		sets[i] = r.selectFrom(ctx, r.tenant, &peerpb.SelectRequest{Matchers: r.matchers, MinTime: p.From, MaxTime: p.To})
		if set, ok := sets[i].(*replicaSet); ok && r.update != nil {
			r.update.selects = append(r.update.selects, set.read)
		}
	}
	selected := make([][]*dedup.Series, len(sets))
	for i, set := range sets {
		var err error
		if selected[i], err = drain(set); err != nil {
			return nil, err
		}
	}
	return selected, cmp.Or(ctx.Err(), r.Failure())
}

// summarySources merges the rows of a cached table with selected series. All are in label order.
type summarySources struct {
	cached   *summary.Table // may be nil
	reused   []bool
	row      int
	selected [][]*dedup.Series
	iterator chunkenc.Iterator
}

func (s *summarySources) hasRow() bool { return s.cached != nil && s.row < s.cached.Len() }

// first returns the smallest labels that remain in any source.
func (s *summarySources) first() (ls labels.Labels, found bool) {
	if s.hasRow() {
		ls, found = s.cached.Labels(s.row), true
	}
	for _, list := range s.selected {
		if len(list) > 0 && (!found || labels.Compare(list[0].Lset, ls) < 0) {
			ls, found = list[0].Lset, true
		}
	}
	return ls, found
}

// take moves the first series from all sources into a summary. exists is false if the series has left the windows.
func (s *summarySources) take(ls labels.Labels, into *summary.Series) (exists, isSupported bool) {
	into.Reset()
	if s.hasRow() && labels.Equal(s.cached.Labels(s.row), ls) {
		exists = into.Reuse(s.cached, s.row, s.reused)
		s.row++
	}
	for i, list := range s.selected {
		if len(list) == 0 || !labels.Equal(list[0].Lset, ls) {
			continue
		}
		s.selected[i] = list[1:]
		s.iterator = list[0].Iterator(s.iterator)
		if !into.Fold(s.iterator) {
			return true, false
		}
		exists = true
	}
	return exists, true
}
