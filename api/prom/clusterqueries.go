package prom

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/muster-metrics/muster/cluster/fanout"
)

// ErrNoQuery is returned for the ID of a query that is not running or that the caller may not see.
var ErrNoQuery = errors.New("no such query is running")

// ClusterQueries lists and cancels the running queries of all members.
type ClusterQueries struct {
	group  *fanout.Group
	list   fanout.Call[queriesRequest, []RunningQuery]
	cancel fanout.Call[cancelRequest, bool]
	recent fanout.Call[Caller, RecentQueries]
}

type queriesRequest struct {
	Limit int    `json:"limit"`
	By    Caller `json:"by"`
}

type cancelRequest struct {
	ID string `json:"id"`
	By Caller `json:"by"`
}

// QueryList holds the running and recent queries of the members that responded, and the names of the
// members that did not.
type QueryList struct {
	Queries []RunningQuery `json:"queries"`
	Missing []string       `json:"missing"`
	// Recent is nil in the response of a release that keeps no record.
	Recent *RecentQueries `json:"recent,omitempty"`
}

// CancelledQuery is the response to a request to cancel a query.
type CancelledQuery struct {
	ID        string `json:"id"`
	Cancelled bool   `json:"cancelled"`
}

// ShareQueries registers the handlers through which other members list and cancel this node's
// running queries.
func ShareQueries(a *API, g *fanout.Group) *ClusterQueries {
	return &ClusterQueries{
		group: g,
		list: fanout.Handle(g, "queries", func(_ context.Context, q queriesRequest) ([]RunningQuery, error) {
			return a.Running(q.By, q.Limit), nil
		}),
		recent: fanout.Handle(g, "recent queries", func(_ context.Context, who Caller) (RecentQueries, error) {
			return a.recent(who), nil
		}),
		cancel: fanout.Handle(g, "cancel query", func(_ context.Context, q cancelRequest) (bool, error) {
			return a.Cancel(q.ID, q.By), nil
		}),
	}
}

// List returns the queries that the caller may see, longest-running first.
func (c *ClusterQueries) List(ctx context.Context, who Caller) QueryList {
	recent := make(chan *RecentQueries, 1)
	go func() { recent <- c.listRecent(ctx, who) }()
	answers, missing := c.list.DoAll(ctx, queriesRequest{c.group.Share(10*maxListed, 20), who})
	all := QueryList{Queries: []RunningQuery{}, Missing: append([]string{}, missing...)}
	for _, a := range answers {
		all.Queries = append(all.Queries, a.Body...)
	}
	all.Queries = longestFirst(all.Queries, maxListed)
	all.Recent = <-recent
	return all
}

// listRecent merges the members' records. It does not report missing members, because the
// list of running queries already names the unreachable members.
func (c *ClusterQueries) listRecent(ctx context.Context, who Caller) *RecentQueries {
	answers, _ := c.recent.DoAll(ctx, who)
	var all RecentQueries
	for _, a := range answers {
		all.Slowest = append(all.Slowest, a.Body.Slowest...)
		all.Largest = append(all.Largest, a.Body.Largest...)
		all.Failed = append(all.Failed, a.Body.Failed...)
	}
	all = all.trimmed()
	return &all
}

// Cancel cancels a query on the node that runs it. It returns ErrNoQuery if there is no such query.
func (c *ClusterQueries) Cancel(ctx context.Context, id string, by Caller) (CancelledQuery, error) {
	node := nodeOf(id)
	live, silent := c.group.Live()
	if !slices.Contains(live, node) && !slices.Contains(silent, node) {
		return CancelledQuery{}, ErrNoQuery
	}
	found, err := c.cancel.Do(ctx, node, cancelRequest{id, by})
	if err == nil && !found {
		err = ErrNoQuery
	}
	return CancelledQuery{id, found}, err
}

// TenantQueryPaths returns the http.ServeMux patterns that ClusterQueries.ServeTenant serves.
func TenantQueryPaths() []string {
	return []string{"GET /api/v1/queries", "DELETE /api/v1/queries/{id}"}
}

// ServeTenant lists or cancels the queries that the tenant itself has sent.
func (c *ClusterQueries) ServeTenant(w http.ResponseWriter, r *http.Request, tenant string) {
	var answer any
	var err error
	s := tenantScope(r.Context(), tenant)
	who := Caller{Tenant: s.tenant, Token: s.sharedToken(), Name: "tenant " + s.tenant + " at " + hostOf(r.RemoteAddr)}
	if id := r.PathValue("id"); id == "" {
		answer = c.List(r.Context(), who)
	} else {
		answer, err = c.Cancel(r.Context(), id, who)
	}
	w.Header().Set("Content-Type", "application/json")
	if err != nil {
		f := apiError{http.StatusServiceUnavailable, "unavailable", fmt.Errorf("cancel the query: %w", err)}
		if errors.Is(err, ErrNoQuery) {
			f = apiError{http.StatusNotFound, "not_found", err}
		}
		sendError(w, f)
		return
	}
	_ = json.NewEncoder(w).Encode(answer) // ignore write errors: the client may have disconnected
}
