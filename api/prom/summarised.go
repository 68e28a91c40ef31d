package prom

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/muster-metrics/muster/api/prom/estimate"
	"github.com/muster-metrics/muster/api/prom/pieces"
	"github.com/muster-metrics/muster/api/prom/summary"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// A range function over a long window is computed from summaries (package summary). The engine then gets series whose
// samples are the function's results, and passes them through. Labels, notes and all other operations remain the
// engine's. A series that has no proven result keeps its samples.

// SummaryLimits decide which ranges are summarised, and which summaries are cached. Only tests change them.
type SummaryLimits struct {
	// MinSegment is the width of the shortest segments. A summarised range is at least eight times as long.
	MinSegment time.Duration
	// A selector's summaries are cached from MinSamples, plus SeriesSamples for each series. Reading that many samples
	// costs as much as the request for stamps and the additional selects.
	MinSamples, SeriesSamples int64
}

var defaultSummaryLimits = SummaryLimits{MinSegment: 15 * time.Minute, MinSamples: 40_000, SeriesSamples: 500}

// resultCost is the memory in bytes of a series of results, excluding its chunk and labels.
const resultCost = dedup.SeriesCost + 64

// summaryWork holds the state that the summarised selectors of one query share.
type summaryWork struct {
	enabled bool // whether selectors may be summarised
	caches  bool // whether they may use the result cache
	used    bool // whether summaries have taken memory
	updates []*summaryUpdate
}

// useSummaries makes the query run again without summaries if it lacks memory from now on.
func (q *query) useSummaries() {
	q.summaries.used = true
	q.account.SetFallback(true)
}

// summarisedSelect is one call of Select for the argument of a supported function.
type summarisedSelect struct {
	*querier
	function string
	grid     summary.Grid
	returned int // number of series from all tenants
}

// newSummarisedSelect returns nil if the engine must evaluate the selector's samples.
func (q *querier) newSummarisedSelect(ctx context.Context, h *storage.SelectHints, ms []*labels.Matcher) *summarisedSelect {
	if !q.summaries.enabled || h == nil || summary.KindOf(h.Func) == 0 || !estimate.SelectorOf(ctx).AcceptsResults() {
		return nil
	}
	if !pieces.IsOrdinaryTime(time.UnixMilli(h.Start)) || !pieces.IsOrdinaryTime(time.UnixMilli(h.End)) {
		return nil
	}
	ends := pieces.Steps{Start: h.Start + h.Range - 1, Interval: max(h.Step, 1)}
	ends.Count = int((h.End-ends.Start)/ends.Interval) + 1
	grid, ok := summary.NewGrid(summary.Windows{Ends: ends, Length: h.Range}, q.api.cfg.Summaries.MinSegment.Milliseconds())
	if !ok {
		return nil
	}
	if !q.scope.readsStoredLabels(ms) {
		_, chosen := splitTenant(ms, q.state.Settings().GetTenantLabel())
		if len(q.tenants(chosen)) > maxSummarisedTenants {
			return nil
		}
	}
	return &summarisedSelect{querier: q, function: h.Func, grid: grid}
}

// start sends the first requests, and returns the selector's series in their usual order. Reading the set tells the
// engine which series hold results.
func (s *summarisedSelect) start(ctx context.Context, req *peerpb.SelectRequest, ms []*labels.Matcher, sorted bool) storage.SeriesSet {
	set := s.selectTenants(ctx, req, ms, sorted, s.selectResults)
	return &lazySet{load: func() ([]*dedup.Series, error) {
		all, err := drain(set)
		if err != nil {
			return nil, err
		}
		if len(all) != s.returned { // the tenant label has merged two series, and their results do not add up
			return drain(s.selectTenants(ctx, req, ms, sorted, s.selectFrom))
		}
		selector := estimate.SelectorOf(ctx)
		for _, series := range all {
			if series.Period == s.resultPeriod() {
				selector.MarkResults(series.Lset)
			}
		}
		return all, nil
	}}
}

// resultPeriod is the period of a series of results. The period of an ordinary series starts earlier.
func (s *summarisedSelect) resultPeriod() dedup.Period {
	return dedup.Period{MinTime: s.grid.Ends.Start, MaxTime: s.grid.Ends.End()}
}

// selectResults is like querier.selectFrom, but replaces the samples of series with their results.
func (s *summarisedSelect) selectResults(ctx context.Context, t *clusterpb.Tenant, req *peerpb.SelectRequest) storage.SeriesSet {
	key := s.sourcesKey([]*clusterpb.Tenant{t})
	key.Expression = matchersText(req.Matchers)
	key.Summaries = summary.KindOf(s.function)
	key.Interval = s.grid.Segments.Interval
	id := summaryID{key, s.grid.Windows}
	if s.summaryReads == nil {
		s.summaryReads = map[summaryID]*summaryRead{}
	}
	read := s.summaryReads[id]
	if read == nil {
		read = &summaryRead{querier: s.querier, summaryID: id, grid: s.grid, tenant: t, matchers: req.Matchers}
		read.period = summary.Period{From: req.MinTime, To: req.MaxTime}
		read.start(ctx)
		s.summaryReads[id] = read
	}
	return &lazySet{load: func() ([]*dedup.Series, error) {
		selected := s.selected.Load()
		all, err := s.evaluate(ctx, read)
		s.returned += len(all)
		s.selected.Store(selected + int64(len(all))) // several selects have counted each series
		return all, err
	}}
}

// matchersText returns a different text for each list of matchers.
func matchersText(ms []*peerpb.Matcher) string {
	var text []byte
	for _, m := range ms {
		text = fmt.Appendf(text, "%q%d%q", m.GetName(), m.GetType(), m.GetValue())
	}
	return string(text)
}

// evaluate returns each series of a read with its results, or else with its samples.
func (s *summarisedSelect) evaluate(ctx context.Context, read *summaryRead) ([]*dedup.Series, error) {
	if err := read.finish(ctx); err != nil {
		return nil, err
	}
	if read.table == nil {
		return read.withSamples(ctx)
	}
	memory := s.account.Part()
	all, ok := s.evaluateRows(read, memory)
	if !ok {
		memory.Close()
		read.dropTable()
		return read.withSamples(ctx)
	}
	if read.reusesSegments() {
		return all, nil
	}
	return append(all, read.ordinary[len(all):]...), nil
}

// evaluateRows returns a series for each row of the read's table. It returns false if the results do not fit into
// memory, or if the engine needs samples that were not read.
func (s *summarisedSelect) evaluateRows(read *summaryRead, memory *budget.Account) (all []*dedup.Series, ok bool) {
	var points []promql.FPoint
	var kept dedup.ChunkStore
	scratch := read.table.NewSeries()
	for row := range read.table.Len() {
		points, ok = scratch.Evaluate(points[:0], s.function, row)
		if !ok && read.reusesSegments() {
			return nil, false
		}
		if !ok {
			read.update.discard()
			all = append(all, read.ordinary[row])
			continue
		}
		chunks, err := encodePoints(points)
		results := &dedup.Series{Lset: read.table.Labels(row), Period: s.resultPeriod()}
		var size int64
		results.Chunks, size = kept.Keep(nil, chunks, true)
		if err != nil || memory.Charge(resultCost+size+selectedSize(results.Lset)) != nil {
			return nil, false
		}
		all = append(all, results)
	}
	return all, true
}

// encodePoints returns one chunk with the points, or none.
func encodePoints(points []promql.FPoint) ([]dedup.Chunk, error) {
	if len(points) == 0 {
		return nil, nil
	}
	chunk := chunkenc.NewXORChunk()
	appender, err := chunk.Appender()
	if err != nil {
		return nil, err
	}
	for _, p := range points {
		appender.Append(0, p.T, p.F)
	}
	return []dedup.Chunk{{MinTime: points[0].T, MaxTime: points[len(points)-1].T, Encoding: chunkenc.EncXOR, Data: chunk.Bytes()}}, nil
}

func drain(set storage.SeriesSet) (all []*dedup.Series, _ error) {
	for set.Next() {
		all = append(all, set.At().(*dedup.Series))
	}
	return all, set.Err()
}

// lazySet is a storage.SeriesSet that loads its series in the first call of Next.
type lazySet struct {
	load    func() ([]*dedup.Series, error) // nil once it has run
	current *dedup.Series
	left    []*dedup.Series
	err     error
}

func (l *lazySet) Next() bool {
	if l.load != nil {
		l.left, l.err = l.load()
		l.load = nil
	}
	if len(l.left) == 0 || l.err != nil {
		return false
	}
	l.current, l.left = l.left[0], l.left[1:]
	return true
}

func (l *lazySet) At() storage.Series              { return l.current }
func (l *lazySet) Err() error                      { return l.err }
func (*lazySet) Warnings() annotations.Annotations { return nil }
