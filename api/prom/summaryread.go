package prom

import (
	"cmp"
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/api/prom/resultcache"
	"github.com/muster-metrics/muster/api/prom/summary"
	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb/budget"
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

	sets []storage.SeriesSet // one for each period without reused segments; nil once they are read

	table  *summary.Table  // nil if all series need the engine
	memory *budget.Account // of the table
	// If no segment is reused, ordinary has all series with their samples, in the order of the table's rows. The table
	// then ends before the first series that cannot be summarised.
	ordinary []*dedup.Series
}

func (r *summaryRead) reusesSegments() bool { return r.cached != nil }

// start sends the requests for stamps, or else the selects. It waits for no member, so that the requests of all
// selectors run concurrently.
func (r *summaryRead) start(ctx context.Context) {
	validate := r.lookUp(ctx)
	if validate == nil {
		r.selectMissing(ctx)
		return
	}
	r.afterStamps = append(r.afterStamps, func() {
		validate()
		r.selectMissing(ctx)
	})
}

// selectMissing starts a select for each period that the reused segments leave. All go to the members that have sent
// the stamps.
func (r *summaryRead) selectMissing(ctx context.Context) {
	missing := r.grid.Missing(r.period, r.reused)
	if r.ChargeSelects(len(missing)) != nil {
		return
	}
	for _, p := range missing {
		req := &peerpb.SelectRequest{Matchers: r.matchers, MinTime: p.From, MaxTime: p.To}
		set := r.selectWithin(ctx, r.tenant, req, coverage.PeriodOf(r.period.From, r.period.To))
		r.sets = append(r.sets, set)
		if replicas, ok := set.(*replicaSet); ok && r.update != nil {
			r.update.selects = append(r.update.selects, replicas.read)
		}
	}
}

// finish starts the selects of all selectors that wait for stamps, and then builds the table, unless that is done.
func (r *summaryRead) finish(ctx context.Context) error {
	for _, proceed := range r.afterStamps {
		proceed()
	}
	r.afterStamps = nil
	var selected [][]*dedup.Series
	for _, set := range r.sets {
		all, err := drain(set)
		if err != nil {
			return err
		}
		selected = append(selected, all)
	}
	if r.sets != nil {
		r.sets = nil
		r.build(ctx, selected)
	}
	return cmp.Or(ctx.Err(), r.Failure())
}

// build merges the cached rows and the selected series by their labels.
func (r *summaryRead) build(ctx context.Context, selected [][]*dedup.Series) {
	if !r.reusesSegments() {
		r.ordinary = selected[0]
	}
	r.useSummaries()
	r.table = summary.NewTable(r.grid, r.key.Summaries)
	r.memory = r.account.Part()
	sources := summarySources{cached: r.cached, reused: r.reused, selected: selected}
	series := r.table.NewSeries()
	for ls, ok := sources.first(); ok; ls, ok = sources.first() {
		exists, isSupported := sources.take(ls, series)
		if !isSupported && !r.reusesSegments() {
			return
		}
		if exists && isSupported {
			r.table.Add(ls, series)
		}
		size := series.MaxBytes() + 2*r.table.Bytes() // a table is copied when it grows, and when it is trimmed
		if !isSupported || ctx.Err() != nil || r.memory.Charge(size-r.memory.Charged()) != nil {
			r.dropTable()
			return
		}
	}
	r.update.finish(r.table)
}

func (r *summaryRead) dropTable() {
	r.table = nil
	r.memory.Close()
	r.update.discard()
}

// withSamples returns all series as the engine needs them.
func (r *summaryRead) withSamples(ctx context.Context) ([]*dedup.Series, error) {
	if !r.reusesSegments() {
		return r.ordinary, nil
	}
	return drain(r.selectFrom(ctx, r.tenant, &peerpb.SelectRequest{Matchers: r.matchers, MinTime: r.period.From, MaxTime: r.period.To}))
}

// summarySources merges the rows of a cached table with selected series. All are in label order.
type summarySources struct {
	cached   *summary.Table // may be nil
	reused   []bool
	row      int
	selected [][]*dedup.Series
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
		if !into.Fold(list[0]) {
			return true, false
		}
		exists = true
	}
	return exists, true
}
