package server

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ingest"
)

// listQueries handles GET /queries, which lists the running queries of all members.
func (n *Node) listQueries(r *http.Request) (any, error) {
	if n.Cluster.State().Cluster() == nil {
		return nil, state.ErrNoCluster
	}
	return n.queries.List(r.Context(), prom.Caller{Operator: true}), nil
}

// cancelQuery handles DELETE /queries/{id}, which cancels a running query.
func (n *Node) cancelQuery(r *http.Request) (any, error) {
	id := r.PathValue("id")
	if !strings.Contains(id, "-") {
		return nil, admin.BadInput("id", "invalid query ID %.80q: want a node name, a hyphen and a suffix", id)
	}
	done, err := n.queries.Cancel(r.Context(), id, prom.Caller{Operator: true, Name: admin.CallerName(r)})
	if errors.Is(err, prom.ErrNoQuery) {
		return nil, admin.Missing("no query %.80q is running", id)
	}
	return done, err
}

// trialTime is the timeout of a relabeling trial, including the wait for other trials.
const trialTime = 5 * time.Second

var errTrialTime = fmt.Errorf("relabeling trial timed out after %v, including the wait for other trials: try again, or use fewer series and rules: %w",
	trialTime, context.DeadlineExceeded)

// relabelTrials is a semaphore for relabeling trials. Only one trial runs at a time, because any
// user with read access can submit rules.
type relabelTrials chan struct{}

// start waits until no other trial runs and returns a context with the trial's timeout. The caller
// must call done after the trial.
func (t relabelTrials) start(ctx context.Context) (trial context.Context, done func(), err error) {
	trial, cancel := context.WithTimeoutCause(ctx, trialTime, errTrialTime)
	select {
	case t <- struct{}{}:
		return trial, func() { <-t; cancel() }, nil
	case <-trial.Done():
		defer cancel()
		return nil, nil, context.Cause(trial)
	}
}

// tryRelabel applies a tenant's relabeling rules, or the rules in the request, to example series
// and returns the results.
func (n *Node) tryRelabel(r *http.Request) (any, error) {
	asked, err := admin.ReadRelabelTrial(r)
	if err != nil {
		return nil, err
	}
	if err := n.checkTenant(r.PathValue("id")); err != nil {
		return nil, err
	}
	trial, err := n.ingest.RelabelTrial(r.PathValue("id"), asked.Rules)
	if errors.Is(err, ingest.ErrNoTenant) {
		return nil, fmt.Errorf("this node is catching up: %w", err)
	}
	if err != nil {
		return nil, err
	}
	ctx, done, err := n.trials.start(r.Context())
	if err != nil {
		return nil, err
	}
	defer done()
	out := admin.RelabelResults{Results: []admin.RelabelResult{}}
	for i, series := range asked.Series {
		ls, rule, err := trial.Run(ctx, series)
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if err != nil {
			field := fmt.Sprintf("series[%d]", i)
			return nil, admin.BadInput(field, "%s: %v", field, err)
		}
		one := admin.RelabelResult{Series: asked.Texts[i], Dropped: ls.IsEmpty(), Rule: rule}
		if !one.Dropped {
			one.Result = admin.SeriesText(ls)
		}
		out.Results = append(out.Results, one)
	}
	return out, nil
}

// checkTenant returns an error unless the tenant exists.
func (n *Node) checkTenant(id string) error {
	switch st := n.Cluster.State(); {
	case st.Cluster() == nil:
		return state.ErrNoCluster
	case st.Tenant(id) == nil:
		return admin.Missing("tenant %q does not exist", id)
	}
	return nil
}
