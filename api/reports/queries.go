package reports

import (
	"errors"
	"net/http"
	"strings"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/cluster/state"
)

// ListQueries returns the handler of GET /queries, which lists the running and recent queries of
// all members.
func ListQueries(current func() *state.State, queries *prom.ClusterQueries) admin.Report {
	return func(r *http.Request) (any, error) {
		if current().Cluster() == nil {
			return nil, state.ErrNoCluster
		}
		return queries.List(r.Context(), prom.Caller{Operator: true}), nil
	}
}

// CancelQuery returns the handler of DELETE /queries/{id}, which cancels a running query.
func CancelQuery(queries *prom.ClusterQueries) admin.Report {
	return func(r *http.Request) (any, error) {
		id := r.PathValue("id")
		if !strings.Contains(id, "-") {
			return nil, admin.BadInput("id", "invalid query ID %.80q: want a node name, a hyphen and a suffix", id)
		}
		done, err := queries.Cancel(r.Context(), id, prom.Caller{Operator: true, Name: admin.CallerName(r)})
		if errors.Is(err, prom.ErrNoQuery) {
			return nil, admin.Missing("no query %.80q is running", id)
		}
		return done, err
	}
}
