package prom

import (
	"context"
	"slices"

	"github.com/muster-metrics/muster/api/prom/pieces"
	"github.com/muster-metrics/muster/api/prom/resultcache"
	"github.com/muster-metrics/muster/api/prom/summary"
)

// The segments of a summary.Table are the steps of an entry in the result cache, and are validated like a graph's steps.
//
// A selector's first query only leaves a placeholder with the size of its table. The next query fetches stamps and
// stores its table, if the cache has space. Small selectors, one-time queries and tables that do not fit therefore
// cost no request for stamps.

const (
	// maxSummarisedTenants limits the requests for stamps of a selector, as for a graph.
	maxSummarisedTenants = maxReaches
	// maxSummarySelects limits the selects between reused segments. Each repeats the lookups in the index.
	maxSummarySelects = 8
)

// summaryUpdate is the change that a summaryRead makes to the result cache once the query is known to be complete.
type summaryUpdate struct {
	key      resultcache.Key
	segments pieces.Steps

	inputs []resultcache.Input // nil if no stamps were fetched
	stampReads
	selects []*tenantRead
	hits    int // number of reused segments

	table *summary.Table // nil if some series need the engine
}

// finish and discard do nothing on a nil update.
func (u *summaryUpdate) finish(table *summary.Table) {
	if u != nil {
		u.table = table
	}
}

func (u *summaryUpdate) discard() {
	if u != nil {
		u.table, u.hits = nil, 0
	}
}

// lookUp starts to fetch stamps, if the cache has or should get the read's summaries. Otherwise it returns nil. The
// returned function waits for the stamps and finds the unchanged segments. It must run before the read's selects.
func (r *summaryRead) lookUp(ctx context.Context) (validate func()) {
	if !r.summaries.caches {
		return nil
	}
	results := r.api.results
	u := &summaryUpdate{key: r.key, segments: r.grid.Segments}
	r.update = u
	r.summaries.updates = append(r.summaries.updates, u)
	known := slices.DeleteFunc(results.Get(u.key), func(e *resultcache.Entry) bool { return e.Steps.Overlap(u.segments) == 0 })
	tables := slices.DeleteFunc(slices.Clone(known), (*resultcache.Entry).IsPlaceholder)
	if len(known) == 0 || (len(tables) == 0 && !results.HasSpaceFor(u.key, known[0])) {
		return nil
	}
	r.useSummaries()
	fetched := make(chan struct{})
	r.running.Go(func() {
		defer close(fetched)
		stamps, read := r.fetchStamps(ctx, r.tenant, r.period.From, r.period.To)
		r.forgetRead(read) // until a segment is reused
		u.stampReads = stampReads{reads: []*tenantRead{read}, silent: len(read.asked) - read.responses}
		u.inputs = []resultcache.Input{resultcache.NewInput(pieces.Reach{To: u.segments.Interval - 1}, stamps)}
	})
	return func() {
		<-fetched
		r.reuse(tables)
	}
}

// reuse chooses the entry with the most unchanged segments, if there is any.
func (r *summaryRead) reuse(tables []*resultcache.Entry) {
	u := r.update
	if b := u.reads[0].bucket; b != nil && !b.exact {
		return
	}
	entry, reused := resultcache.Best(tables, u.segments, u.inputs)
	if entry == nil || len(r.grid.Missing(r.period, reused)) > maxSummarySelects {
		return
	}
	r.cached, r.reused = entry.Summaries, reused
	u.hits = resultcache.CountTrue(reused)
	r.countAsReads(u.reads)
}

// forgetRead removes a read from the completeness check.
func (q *query) forgetRead(read *tenantRead) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.reads = slices.DeleteFunc(q.reads, func(r *tenantRead) bool { return r == read })
}

// cachedSegments returns the number of segments that the query took from the cache.
func (w *summaryWork) cachedSegments() (n int) {
	for _, u := range w.updates {
		n += u.hits
	}
	return n
}

// bytes returns the memory that must stay charged until storeSummaries has run.
func (w *summaryWork) bytes() (n int64) {
	for _, u := range w.updates {
		if u.table != nil {
			n += 2 * u.table.Bytes()
		}
	}
	return n
}

// storeSummaries caches the query's tables, if the stamps alone determine them. No read may be running.
func (q *query) storeSummaries(v completeness) {
	results, limits := q.api.results, q.api.cfg.Summaries
	for _, u := range q.summaries.updates {
		if u.inputs != nil {
			q.api.metrics.cacheHits.Add(float64(u.hits))
			q.api.metrics.cacheMisses.Add(float64(u.segments.Count - u.hits))
		}
		if !v.isCacheable() {
			continue
		}
		if u.table == nil || u.table.Samples() < limits.MinSamples+limits.SeriesSamples*int64(u.table.Len()) {
			results.DeleteReplaced(u.key, q.newSummaryEntry(u))
			continue
		}
		u.table.Trim()
		entry := q.newSummaryEntry(u)
		if u.inputs == nil {
			entry.Wanted = u.table.Bytes()
			results.Put(u.key, entry)
		} else if q.matchesStamps(u.stampReads, u.selects) {
			entry.Inputs, entry.Summaries, entry.ResultBytes = u.inputs, u.table, u.table.Bytes()
			results.Put(u.key, entry)
		}
	}
}

func (q *query) newSummaryEntry(u *summaryUpdate) *resultcache.Entry {
	return &resultcache.Entry{Steps: u.segments, Lag: q.api.cfg.Now().UnixMilli() - u.segments.End()}
}
