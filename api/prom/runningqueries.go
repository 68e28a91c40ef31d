package prom

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/tsdb/budget"
)

const (
	// maxListed is the maximum number of running queries in a list.
	maxListed = 1000
	// maxQueryText and maxClientText are the lengths in bytes at which the query text and the
	// client's user agent are truncated in the list.
	maxQueryText  = 2000
	maxClientText = 200
)

// RunningQuery describes a running query in API responses.
type RunningQuery struct {
	ID         string `json:"id"` // node name, a hyphen and a random suffix
	Node       string `json:"node"`
	Tenant     string `json:"tenant"`
	AllTenants bool   `json:"all_tenants"`
	Endpoint   string `json:"endpoint"`
	Query      string `json:"query"` // query text, possibly truncated
	// RangeSeconds and StepSeconds are 0 if the request has no range or step.
	RangeSeconds float64   `json:"range_seconds"`
	StepSeconds  float64   `json:"step_seconds"`
	From         string    `json:"from"`
	Client       string    `json:"client"`
	Started      time.Time `json:"started"`
	Seconds      float64   `json:"seconds"`
	Waiting      bool      `json:"waiting"` // whether the query waits for memory or is queued behind the concurrency limit
	MemoryBytes  int64     `json:"memory_bytes"`
}

// Caller identifies who is listing or canceling running queries. An operator sees all queries, a
// tenant sees only the queries that it sent itself, and the zero value sees none.
type Caller struct {
	Operator bool   `json:"operator"`
	Tenant   string `json:"tenant"`
	Name     string `json:"name"` // caller's name, shown in the error that the client of a canceled query receives
	// Token is the ID of the caller's token, if that covers several tenants. Only that token sees its queries, whose
	// errors can contain series of all these tenants.
	Token string `json:"token,omitempty"`
}

func (c Caller) sees(q *runningQuery) bool {
	return c.Operator || (c.Tenant != "" && !q.sender.operator && q.info.Tenant == c.Tenant && q.sender.token == c.Token)
}

// runningQueries is the set of queries running on this node. The zero value is an empty set.
type runningQueries struct {
	mu  sync.Mutex
	all map[string]*runningQuery
}

type runningQuery struct {
	info     RunningQuery // the fields that do not change while the query runs
	sender   querySender
	start    time.Time
	admitted atomic.Bool
	account  atomic.Pointer[budget.Account]
	cancel   context.CancelCauseFunc

	// Only the request's goroutine uses the remaining fields.
	series      int64 // most series that an attempt selected
	earlierPeak int64 // peak memory of the earlier attempts, in bytes
	incomplete  error // why the result is partial, if the client accepts partial results
	work        rangeWork
}

// setAdmitted records whether the query runs or waits. q may be nil for a query that is not listed.
func (q *runningQuery) setAdmitted(admitted bool) {
	if q != nil {
		q.admitted.Store(admitted)
	}
}

// setAccount records the memory account that the query currently charges.
func (q *runningQuery) setAccount(to *budget.Account) {
	if q != nil {
		q.earlierPeak = q.peakMemory()
		q.account.Store(to)
	}
}

// peakMemory returns the most bytes that any attempt has used.
func (q *runningQuery) peakMemory() int64 { return max(q.earlierPeak, q.account.Load().Peak()) }

// noteSeries records the number of series that an attempt selected.
func (q *runningQuery) noteSeries(n int64) {
	if q != nil {
		q.series = max(q.series, n)
	}
}

// track lists a request as a running query until the returned done function is called. The returned
// context is canceled if a caller cancels the query.
func (a *API) track(ctx context.Context, r *http.Request, s scope, endpoint string) (_ context.Context, one *runningQuery, done func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	one = a.newRunningQuery(r, s, endpoint)
	one.cancel = cancel
	a.running.add(one)
	return ctx, one, func() { a.running.remove(one); cancel(nil) }
}

// newRunningQuery describes a request that starts now.
func (a *API) newRunningQuery(r *http.Request, s scope, endpoint string) *runningQuery {
	now := a.cfg.Now()
	one := &runningQuery{sender: a.senderOf(s), start: now, info: RunningQuery{
		Node: a.cfg.Self, Tenant: s.tenant, AllTenants: s.all, Endpoint: endpoint, Query: truncateText(queryText(r), maxQueryText),
		From: hostOf(r.RemoteAddr), Client: truncateText(r.UserAgent(), maxClientText), Started: now.UTC().Truncate(time.Millisecond),
	}}
	if start, end, err := parseRange(r); err == nil && r.FormValue("start") != "" {
		one.info.RangeSeconds = max(min(end.Sub(start), now.Sub(start)), 0).Seconds()
	}
	if step, err := parseDuration(r.FormValue("step")); err == nil {
		one.info.StepSeconds = step.Seconds()
	}
	return one
}

// add lists the query under a new ID. IDs are random, so that a tenant cannot infer how many
// queries other tenants send, and an ID from before a restart does not match a different query.
func (l *runningQueries) add(q *runningQuery) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all == nil {
		l.all = map[string]*runningQuery{}
	}
	for q.info.ID == "" || l.all[q.info.ID] != nil {
		q.info.ID = q.info.Node + "-" + strconv.FormatUint(rand.Uint64N(1<<40), 36)
	}
	l.all[q.info.ID] = q
}

func (l *runningQueries) remove(q *runningQuery) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.all, q.info.ID)
}

// Running returns at most limit of this node's running queries, longest-running first.
func (a *API) Running(who Caller, limit int) []RunningQuery {
	a.running.mu.Lock()
	defer a.running.mu.Unlock()
	now := a.cfg.Now()
	list := []RunningQuery{}
	for _, q := range a.running.all {
		if !who.sees(q) {
			continue
		}
		one := q.info
		one.Seconds, one.Waiting, one.MemoryBytes = now.Sub(q.start).Seconds(), !q.admitted.Load(), q.account.Load().Charged()
		list = append(list, one)
	}
	return longestFirst(list, limit)
}

// longestFirst sorts queries by descending duration and truncates the list to limit.
func longestFirst(list []RunningQuery, limit int) []RunningQuery {
	slices.SortFunc(list, func(a, b RunningQuery) int {
		return cmp.Or(cmp.Compare(b.Seconds, a.Seconds), cmp.Compare(a.ID, b.ID))
	})
	return list[:min(len(list), max(limit, 0))]
}

// Cancel cancels a query on this node. It returns false if no query with this ID is visible to the
// caller.
func (a *API) Cancel(id string, by Caller) bool {
	a.running.mu.Lock()
	defer a.running.mu.Unlock()
	q := a.running.all[id]
	if q == nil || !by.sees(q) {
		return false
	}
	code := cause.CancelledByTenant
	if by.Operator {
		code = cause.CancelledByOperator
	}
	q.cancel(apiError{statusClosed, "canceled", cause.Wrap(errors.New("the query was cancelled by "+by.Name), code)})
	a.log.Info("query cancelled", "id", id, "by", by.Name, "tenant", q.info.Tenant, "query", q.info.Query)
	return true
}

// cancellation returns the error for a query that was canceled through API.Cancel, or nil if it was
// not.
func cancellation(ctx context.Context) error {
	if f := (apiError{}); errors.As(context.Cause(ctx), &f) {
		return f
	}
	return nil
}

// queryText returns a request's PromQL expression or, if it has none, its match[] selectors.
func queryText(r *http.Request) string {
	return cmp.Or(r.FormValue("query"), strings.Join(r.Form["match[]"], " "))
}

// truncateText truncates text to maxLen bytes and removes any invalid UTF-8.
func truncateText(text string, maxLen int) string {
	if len(text) > maxLen {
		text = text[:maxLen] + "…"
	}
	return strings.ToValidUTF8(text, "")
}

// hostOf returns a client address without its port, or "local" for clients on the node's Unix
// socket.
func hostOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return "local"
}

// nodeOf returns the name of the node that issued a query ID, or "" if the ID is malformed.
func nodeOf(id string) string { return id[:max(strings.LastIndexByte(id, '-'), 0)] }
