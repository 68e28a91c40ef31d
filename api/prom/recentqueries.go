package prom

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/cause"
)

const (
	// SlowQueryFloor is the duration from which a successful query is recorded.
	SlowQueryFloor = 100 * time.Millisecond
	// LargeQueryFloor is the memory in bytes from which a successful query is recorded.
	LargeQueryFloor = 1 << 20

	// maxRecent is the maximum length of each list in RecentQueries.
	maxRecent = 20
	// maxErrorText and maxTenantText are the lengths in bytes at which the record truncates an error
	// and a tenant ID. Only an invalid ID is that long.
	maxErrorText  = 500
	maxTenantText = 256
)

// FinishedQuery describes a recorded query in API responses.
type FinishedQuery struct {
	Node         string    `json:"node"`
	Tenant       string    `json:"tenant"`
	AllTenants   bool      `json:"all_tenants"`
	Endpoint     string    `json:"endpoint"`
	Query        string    `json:"query"`
	RangeSeconds float64   `json:"range_seconds"`
	StepSeconds  float64   `json:"step_seconds"`
	From         string    `json:"from"`
	Client       string    `json:"client"`
	Finished     time.Time `json:"finished"`
	Seconds      float64   `json:"seconds"`
	Series       int64     `json:"series"`       // selected series, summed over the query's selectors
	MemoryBytes  int64     `json:"memory_bytes"` // peak over all attempts
	CachedSteps  int       `json:"cached_steps,omitzero"`
	Pieces       int       `json:"pieces,omitzero"` // 0 if the query fitted into memory
	Error        string    `json:"error,omitempty"`
	Causes       cause.Set `json:"causes,omitempty"` // of Error
}

// RecentQueries holds the last hour's expensive and failed queries. A query can be in several lists.
type RecentQueries struct {
	Slowest []FinishedQuery `json:"slowest"`
	Largest []FinishedQuery `json:"largest"` // by memory
	Failed  []FinishedQuery `json:"failed"`  // newest first
}

// ranking identifies one list of RecentQueries.
type ranking int

const (
	rankSlowest ranking = iota
	rankLargest
	rankFailed
	rankings // number of rankings
)

// compare returns a negative number if a ranks before b.
func (r ranking) compare(a, b FinishedQuery) int {
	newest := b.Finished.Compare(a.Finished)
	switch r {
	case rankSlowest:
		return cmp.Or(cmp.Compare(b.Seconds, a.Seconds), newest)
	case rankLargest:
		return cmp.Or(cmp.Compare(b.MemoryBytes, a.MemoryBytes), newest)
	default:
		return newest
	}
}

// top returns at most maxRecent queries in the ranking's order. It picks every tenant's first query
// before any tenant's second, so that one tenant cannot fill the list. It reorders its argument.
func (r ranking) top(all []FinishedQuery) []FinishedQuery {
	slices.SortStableFunc(all, r.compare)
	var rounds [maxRecent][]FinishedQuery
	seen := map[string]int{}
	for _, q := range all {
		round := seen[q.Tenant]
		seen[q.Tenant]++
		if round < maxRecent {
			rounds[round] = append(rounds[round], q)
		}
	}
	picked, _ := firstOf(slices.Concat(rounds[:]...), maxRecent)
	slices.SortStableFunc(picked, r.compare)
	return picked
}

// trimmed returns the top of each list.
func (r RecentQueries) trimmed() RecentQueries {
	return RecentQueries{Slowest: rankSlowest.top(r.Slowest), Largest: rankLargest.top(r.Largest), Failed: rankFailed.top(r.Failed)}
}

// recent returns the recorded queries of this node that the caller may see. A tenant does not see
// the queries of a deleted tenant with the same ID.
func (a *API) recent(who Caller) RecentQueries {
	own := a.senderOf(scope{tenant: who.Tenant})
	own.token = who.Token
	return a.record.list(a.cfg.Now(), func(from querySender, q FinishedQuery) bool {
		return who.Operator || who.Tenant != "" && from == own && q.Tenant == who.Tenant
	}).trimmed()
}

func (a *API) senderOf(s scope) querySender {
	if s.operator {
		return querySender{operator: true}
	}
	t := a.cfg.State().Tenant(s.tenant)
	return querySender{tenant: t.GetId(), incarnation: t.GetIncarnation(), token: s.sharedToken()}
}

// finish records a query that was expensive or has failed, and logs it if it was slow.
func (a *API) finish(e endpoint, q *runningQuery, failure error) {
	now := a.cfg.Now()
	took := now.Sub(q.start)
	memory := q.peakMemory()
	qualifies := [rankings]bool{rankSlowest: took >= SlowQueryFloor, rankLargest: memory >= LargeQueryFloor, rankFailed: failure != nil}
	logged := a.cfg.LogSlowerThan > 0 && took > a.cfg.LogSlowerThan
	if e.local || !logged && !slices.Contains(qualifies[:], true) {
		return
	}
	// The texts are cloned, because a short parameter can be a substring of a large request.
	one := FinishedQuery{
		Node: q.info.Node, Tenant: strings.Clone(truncateText(q.info.Tenant, maxTenantText)), AllTenants: q.info.AllTenants,
		Endpoint: q.info.Endpoint, Query: strings.Clone(q.info.Query), RangeSeconds: q.info.RangeSeconds, StepSeconds: q.info.StepSeconds,
		From: strings.Clone(q.info.From), Client: strings.Clone(q.info.Client),
		Finished: now.UTC().Truncate(time.Millisecond), Seconds: took.Seconds(), Series: q.series, MemoryBytes: memory,
		CachedSteps: q.work.cachedSteps, Pieces: q.work.pieces,
	}
	if failure != nil {
		one.Error = strings.Clone(truncateText(apiErrorOf(failure).Error(), maxErrorText))
		one.Causes = cause.Of(failure)
	}
	for r := range rankings {
		if qualifies[r] {
			a.record.add(recordKey{q.sender, r}, one)
		}
	}
	if logged {
		a.logSlow(one, took)
	}
}

// logSlow logs a slow query. The message is constant, so that the node's log throttle limits its rate.
func (a *API) logSlow(q FinishedQuery, took time.Duration) {
	fields := []any{
		"tenant", q.Tenant, "endpoint", q.Endpoint, "query", q.Query, "range_seconds", q.RangeSeconds, "step_seconds", q.StepSeconds,
		"duration", took.Round(time.Millisecond), "series", q.Series, "memory_bytes", q.MemoryBytes, "from", q.From, "client", q.Client,
	}
	if q.CachedSteps+q.Pieces > 0 {
		fields = append(fields, "cached_steps", q.CachedSteps, "pieces", q.Pieces)
	}
	if q.Error != "" {
		fields = append(fields, "err", q.Error)
	}
	a.log.Info("slow query", fields...)
}
