package prom

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/prometheus/promql"
)

func (a *API) serve(w http.ResponseWriter, r *http.Request, s scope) {
	e, ok := endpointOf(r.URL.Path)
	if !ok {
		a.writeError(w, "unknown", apiError{http.StatusNotFound, "not_found", errors.New("page not found")})
		return
	}
	if !checkMethod(w, r, e.post) {
		return
	}
	if err := a.respond(w, r, s, e); err != nil && e.local {
		a.writeError(w, r.URL.Path, err)
	} else if err != nil {
		a.writeError(w, e.name, err)
	}
}

// Admit runs a route of the query API that another package serves, with the API's timeout, gate and
// list of running queries. The tenant "" is the operator.
func (a *API) Admit(w http.ResponseWriter, r *http.Request, tenant string, serve http.HandlerFunc) {
	name := strings.TrimPrefix(r.URL.Path, "/api/v1/")
	ctx, cancel, _ := a.withDeadline(r, false) // only invalid timeouts of evaluations are errors
	defer cancel()
	ctx, listed, done := a.track(ctx, r, scope{tenant: tenant, all: tenant == "", operator: tenant == ""}, name)
	defer done()
	leave, err := a.gate.Start(ctx, tenant)
	if err != nil {
		a.writeError(w, r.URL.Path, fmt.Errorf("wait for other queries to end: %w", err))
		return
	}
	defer leave()
	listed.admit()
	serve(w, r.WithContext(ctx))
}

// respond sends the answer of an endpoint, unless it returns an error.
func (a *API) respond(w http.ResponseWriter, r *http.Request, s scope, e endpoint) error {
	form := a.cfg.Memory.Open(s.tenant) // requests wait at the gate with their forms
	defer form.Close()
	if err := readForm(w, r, form); err != nil {
		return err
	}
	partial, err := boolParam(r, "partial_response")
	if err != nil && !e.local {
		return err
	}
	ctx, cancel, err := a.withDeadline(r, e.evaluates)
	if err != nil {
		return err
	}
	defer cancel()
	ctx, listed, done := a.track(ctx, r, s, e.name)
	defer done()
	if began := time.Now(); !e.local {
		defer func() { a.metrics.seconds.WithLabelValues(e.name).Observe(time.Since(began).Seconds()) }()
	}

	out, v, err := a.run(ctx, s, e, r, listed)
	if err == nil {
		defer out.close()
	}
	if err := cmp.Or(cancellation(ctx), err); err != nil {
		return err
	}
	warnings := v.warnings()
	out.warnings = append(out.warnings, warnings...)
	if len(v.missing) == 0 {
		if len(warnings) == 0 && !e.local {
			w.Header().Set("Muster-Complete", "true")
		}
		return a.writeAnswer(ctx, w, out)
	}
	a.metrics.incomplete.Inc()
	text := incompleteText(v.state, v.silent, v.missing)
	if !partial {
		return apiError{http.StatusServiceUnavailable, "unavailable", errors.New(text)}
	}
	out.warnings = append(out.warnings, text)
	return a.writeAnswer(ctx, w, out)
}

// run computes the answer and checks whether it is complete. If slots or tenants have moved in
// the meantime, it tries once more, and also if replicas have different values for one time. listed may be nil.
func (a *API) run(ctx context.Context, s scope, e endpoint, r *http.Request, listed *runningQuery) (*answer, completeness, error) {
	leave, err := a.gate.Start(ctx, s.tenant)
	if err != nil {
		return nil, completeness{}, fmt.Errorf("wait for other queries to end: %w", err)
	}
	defer leave()
	listed.admit()
	for again, mode := false, detectDisputes; ; {
		out, v, err := a.runOnce(ctx, s, e, r, listed, mode)
		switch {
		case err != nil && mode == countVotes && ctx.Err() == nil: // counting reads more, which may exceed a limit
			mode = skipVotes
			continue
		case err != nil:
			return out, v, err
		case v.outdated && !again:
			again = true
		case v.disputed && mode == detectDisputes:
			mode = countVotes
		default:
			return out, v, nil
		}
		out.close()
	}
}

// runOnce computes the answer. Concurrently it asks for the revision at which the answer must
// be checked.
func (a *API) runOnce(ctx context.Context, s scope, e endpoint, r *http.Request, listed *runningQuery, mode voteMode) (*answer, completeness, error) {
	asking, leave := context.WithCancel(ctx)
	defer leave()
	var read <-chan readPointResult
	if !e.local {
		read = a.point.request(asking)
	}
	q := a.newQuery(s)
	q.votes.mode = mode
	listed.charge(q.account)
	out, err := e.handler(a, ctx, q, r)
	if err != nil {
		q.account.Close()
		if leave(); read != nil {
			<-read
		}
		return nil, completeness{}, err
	}
	if out.account = q.account; e.local {
		return out, completeness{}, nil
	}
	a.addRetentionInfo(q, out)
	return out, q.checkComplete(ctx, <-read), nil
}

// withDeadline returns a context with the shorter of the API's timeout and the client's. Unless strict is
// set, an invalid timeout is ignored: Prometheus reads it only on routes that evaluate PromQL.
func (a *API) withDeadline(r *http.Request, strict bool) (context.Context, context.CancelFunc, error) {
	limit := a.limits().Timeout
	if v := r.FormValue("timeout"); v != "" {
		d, err := parseDuration(v)
		if err != nil && strict {
			return nil, nil, badParam("timeout", err)
		}
		if d > 0 || strict {
			limit = min(limit, d)
		}
	}
	ctx, cancel := context.WithTimeoutCause(r.Context(), limit, promql.ErrQueryTimeout("query"))
	return ctx, cancel, nil
}

// checkMethod answers 405 unless the method is GET or, if post is true, POST.
func checkMethod(w http.ResponseWriter, r *http.Request, post bool) bool {
	if r.Method == http.MethodGet || post && r.Method == http.MethodPost {
		return true
	}
	w.Header().Set("Allow", http.MethodGet)
	if post {
		w.Header().Add("Allow", http.MethodPost)
	}
	http.Error(w, "method not allowed", http.StatusMethodNotAllowed)
	return false
}

// prometheusVersion is the release of Prometheus whose query engine this is: its module v0.316.0
// belongs to release 3.16.0.
var prometheusVersion = sync.OnceValue(func() string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, m := range info.Deps {
			var major, minor, patch int
			if m.Path != "github.com/prometheus/prometheus" {
				continue
			}
			if _, err := fmt.Sscanf(m.Version, "v0.%1d%d.%d", &major, &minor, &patch); err == nil {
				return fmt.Sprintf("%d.%d.%d", major, minor, patch)
			}
		}
	}
	return "3.0.0"
})

func boolParam(r *http.Request, name string) (bool, error) {
	v := r.FormValue(name)
	if v == "" {
		return false, nil
	}
	b, err := strconv.ParseBool(v)
	if err != nil {
		return false, badParam(name, err)
	}
	return b, nil
}
