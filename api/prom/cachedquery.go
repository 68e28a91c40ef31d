package prom

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/api/prom/pieces"
	"github.com/muster-metrics/muster/api/prom/resultcache"
	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

const (
	// uncachedRange is the range up to which the validation costs about as much as the cache saves.
	uncachedRange = 2 * time.Hour
	// maxReaches limits the requests for stamps of a query with many offsets or tenants.
	maxReaches = 8
	// notePieces is the number of pieces in which steps are evaluated to find the cause of a note.
	notePieces = 4
)

// cacheLookup holds the cache key and the current stamps of a range query, and the cached steps that are still valid.
type cacheLookup struct {
	key    resultcache.Key
	inputs []resultcache.Input
	stampReads

	entry *resultcache.Entry // nil if no entry has a valid step
	valid []bool             // whether entry has the value of each step
	// findsNotes makes the other steps run in several pieces, which shows where the causes of their notes are.
	findsNotes bool
}

func (c *cacheLookup) reusesSteps() bool { return c != nil && c.entry != nil }

// ClearResultCache frees the memory of all cached results.
func (a *API) ClearResultCache() { a.results.Clear() }

func (e *rangeEvaluation) mayUseCache(header http.Header) bool {
	return e.allowsCache(header) && e.steps.End()-e.steps.Start > uncachedRange.Milliseconds()
}

func (q *query) allowsCache(header http.Header) bool {
	if !state.CachesResults(q.state) {
		q.api.results.Clear()
		return false
	}
	noStore := strings.Contains(strings.ToLower(strings.Join(header.Values("Cache-Control"), ",")), "no-store")
	return !noStore && !q.scope.all && q.votes.Mode == dedup.DetectDisputes
}

func (v completeness) isCacheable() bool {
	return len(v.missing) == 0 && !v.outdated && !v.disputed && !v.undecided
}

// lookUp fetches the current stamps, and validates the query's cached result with them. It returns nil if the query
// bypasses the cache. It must run before any samples are read.
func (e *rangeEvaluation) lookUp(ctx context.Context, header http.Header) *cacheLookup {
	if !e.mayUseCache(header) {
		return nil
	}
	reaches := pieces.Reaches(e.expr, e.lookback, uncachedRange)
	if len(reaches) == 0 {
		return nil
	}
	tenants := e.selectedTenants()
	if len(tenants) == 0 || len(tenants)*len(reaches) > maxReaches {
		return nil
	}
	c := &cacheLookup{key: e.cacheKey(tenants)}
	for _, reach := range reaches {
		e.stamped = append(e.stamped, coverage.PeriodOf(e.steps.Start+reach.From, e.end.UnixMilli()+reach.To))
	}
	for _, t := range tenants {
		for i, reach := range reaches {
			stamps, _ := e.fetchStamps(ctx, t, e.stamped[i].Begin, e.stamped[i].End)
			c.inputs = append(c.inputs, resultcache.NewInput(reach, stamps))
			if len(c.inputs) == 1 {
				c.silent = len(e.failedMembers)
			}
		}
	}
	c.reads, e.reads = e.reads, nil
	if !e.matchesStamps(c.stampReads, e.reads) {
		return nil
	}
	c.entry, c.valid = resultcache.Best(e.api.results.Get(c.key), e.steps, c.inputs)
	if c.reusesSteps() {
		e.countAsReads(c.reads)
	}
	return c
}

// selectedTenants returns the tenants that a selector of the query can match.
func (e *rangeEvaluation) selectedTenants() []*clusterpb.Tenant {
	selectors := parser.ExtractSelectors(e.expr)
	return slices.DeleteFunc(e.tenants(nil), func(t *clusterpb.Tenant) bool { return len(e.selectorsFor(t, selectors)) == 0 })
}

func (e *rangeEvaluation) cacheKey(tenants []*clusterpb.Tenant) resultcache.Key {
	key := e.sourcesKey(tenants)
	key.TenantLabel = e.scope.addsTenantLabel()
	key.Expression, key.Lookback = e.text, e.lookback
	key.Interval, key.Phase = e.steps.Interval, e.steps.Start%e.steps.Interval
	return key
}

// sourcesKey returns the part of a cache key that does not depend on the expression.
func (q *query) sourcesKey(tenants []*clusterpb.Tenant) resultcache.Key {
	var sources []byte
	for _, t := range tenants {
		sources = fmt.Appendf(sources, "%s/%d/%d|", t.GetId(), t.GetIncarnation(), t.GetDeletions().GetRevision())
	}
	sender := q.state.Tenant(q.scope.tenant)
	return resultcache.Key{
		Tenant:  tsdb.Key{Tenant: sender.GetId(), Incarnation: sender.GetIncarnation()},
		Sources: string(sources) + q.scope.filterKey(), Settings: q.state.Settings().GetVersion(),
	}
}

// countAsReads makes the requests for stamps stand for the selects that the cache saves. Completeness is never cached.
func (q *query) countAsReads(reads []*tenantRead) {
	q.mu.Lock()
	q.reads = append(q.reads, reads...)
	q.mu.Unlock()
	for _, read := range reads {
		if b := read.bucket; b != nil && b.hasBlocks {
			q.bucket.note(read.period, nil, b.infos)
			q.bucket.noteRead(b.until)
		}
	}
}

// assembleWithNotes computes all steps. If the reused steps may lack the cause of a note, it evaluates them too.
func (e *rangeEvaluation) assembleWithNotes(ctx context.Context, c *cacheLookup) error {
	rollBack := e.savepoint()
	if err := e.assemble(ctx, c); err != nil {
		return err
	}
	doubtful := e.notes.Doubtful(e.steps.Interval)
	if len(doubtful) == 0 {
		return nil
	}
	rollBack()
	resultcache.Invalidate(c.valid, e.steps, doubtful)
	c.findsNotes = true
	return e.assemble(ctx, c)
}

// addCachedNotes adds the notes of the reused steps to the annotations of the evaluated steps. It returns false if the
// notes could then differ from the notes of an uncached response.
func (e *rangeEvaluation) addCachedNotes() bool {
	if pieces.DescribeRange(e.annotations, e.expr) || len(e.notes.Doubtful(e.steps.Interval)) > 0 {
		return false
	}
	evaluated := pieces.NotesOf(e.annotations, e.text, e.steps)
	for note := range e.notes {
		if evaluated[note] == nil {
			e.annotations.Add(note)
		}
	}
	warnings, infos := e.annotations.CountWarningsAndInfo()
	return max(warnings, infos) <= maxAnnotations || !e.notes.HasRepeats() // a repeated note must not displace another
}

// store caches the query's result, if the stamps alone determine it.
func (e *rangeEvaluation) store(c *cacheLookup, matrix promql.Matrix, v completeness) {
	results := e.api.results
	e.api.metrics.cacheHits.Add(float64(e.work.cachedSteps))
	e.api.metrics.cacheMisses.Add(float64(e.steps.Count - e.work.cachedSteps))
	if !v.isCacheable() || pieces.DescribeRange(e.annotations, e.expr) || !e.matchesStamps(c.stampReads, e.reads) {
		return
	}
	if e.release != nil {
		err := e.joined.Add(matrix, e.steps, func(size pieces.Size) error {
			if size.Bytes > results.MaxEntryBytes() {
				return budget.ErrMemory
			}
			return nil
		})
		if err != nil {
			return
		}
		matrix = e.joined.Finish()
	}
	results.Put(c.key, &resultcache.Entry{
		Steps: e.steps, Lag: e.api.cfg.Now().UnixMilli() - e.steps.End(),
		Inputs: c.inputs, Result: matrix, ResultBytes: e.joined.Size().Bytes, Notes: e.notes,
	})
}
