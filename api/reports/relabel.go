package reports

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/state"
)

// trialTimeout is the timeout of a request to try relabeling rules on example series, including the
// wait for other such requests.
const trialTimeout = 5 * time.Second

var errTrialTimeout = fmt.Errorf("relabeling trial timed out after %v, including the wait for other trials: try again, or use fewer series and rules: %w",
	trialTimeout, context.DeadlineExceeded)

// relabelTrials is a semaphore for requests to try relabeling rules on example series. Only one
// runs at a time, because any user with read access can submit rules.
type relabelTrials chan struct{}

// start waits until no other relabeling preview is running, and returns a context with the
// preview's timeout. The caller must call the returned done function afterwards.
func (t relabelTrials) start(ctx context.Context) (trial context.Context, done func(), err error) {
	trial, cancel := context.WithTimeoutCause(ctx, trialTimeout, errTrialTimeout)
	select {
	case t <- struct{}{}:
		return trial, func() { <-t; cancel() }, nil
	case <-trial.Done():
		defer cancel()
		return nil, nil, context.Cause(trial)
	}
}

// Trial applies relabeling rules to example series.
type Trial interface {
	// Run returns the relabeled series, which is empty if the series is dropped. The rule result is
	// then the 1-based number of the rule that dropped it, or 0 if no label was left.
	Run(ctx context.Context, series labels.Labels) (result labels.Labels, rule int, err error)
}

// Relabel lets users try out relabeling rules without writing samples.
type Relabel struct {
	state    func() *state.State
	newTrial func(tenant string, rules []*relabel.Config) (Trial, error)
	trials   relabelTrials
}

// NewRelabel returns a handler for previewing relabeling rules. The newTrial callback receives the
// rules from the request, if it has any.
func NewRelabel(current func() *state.State, newTrial func(tenant string, rules []*relabel.Config) (Trial, error)) *Relabel {
	return &Relabel{state: current, newTrial: newTrial, trials: make(relabelTrials, 1)}
}

// Try handles POST /tenants/{id}/relabel. It applies the tenant's relabeling rules, or the rules in
// the request, to example series and returns the results.
func (l *Relabel) Try(r *http.Request) (any, error) {
	req, err := admin.ReadRelabelTrial(r)
	if err != nil {
		return nil, err
	}
	if err := checkTenant(l.state(), r.PathValue("id")); err != nil {
		return nil, err
	}
	trial, err := l.newTrial(r.PathValue("id"), req.Rules)
	if err != nil {
		return nil, err
	}
	ctx, done, err := l.trials.start(r.Context())
	if err != nil {
		return nil, err
	}
	defer done()
	out := admin.RelabelResults{Results: []admin.RelabelResult{}}
	for i, series := range req.Series {
		ls, rule, err := trial.Run(ctx, series)
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if err != nil {
			field := fmt.Sprintf("series[%d]", i)
			return nil, admin.BadInput(field, "%s: %v", field, err)
		}
		one := admin.RelabelResult{Series: req.Texts[i], Dropped: ls.IsEmpty(), Rule: rule}
		if !one.Dropped {
			one.Result = admin.SeriesText(ls)
		}
		out.Results = append(out.Results, one)
	}
	return out, nil
}

// checkTenant returns an error unless the tenant exists.
func checkTenant(st *state.State, id string) error {
	switch {
	case st.Cluster() == nil:
		return state.ErrNoCluster
	case st.Tenant(id) == nil:
		return admin.Missing("tenant %q does not exist", id)
	}
	return nil
}
