package prom

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/prometheus/promql"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/api/tenancy"
)

func (a *API) serve(w http.ResponseWriter, r *http.Request, s scope) {
	e, ok := endpointOf(r.URL.Path)
	if !ok {
		a.writeError(w, "unknown", apiError{http.StatusNotFound, "not_found", errors.New("page not found")})
		return
	}
	if !checkMethod(w, r, e) {
		return
	}
	if err := s.applyCopyOptions(w, r); err != nil {
		a.writeError(w, "form", err)
		return
	}
	if err := a.respond(w, r, s, e); err != nil && e.local {
		a.writeError(w, r.URL.Path, err)
	} else if err != nil {
		a.writeError(w, e.name, err)
	}
}

// Admit runs a query API handler from another package under the API's timeout and concurrency
// limit, and lists it as a running query. An empty tenant means the operator.
func (a *API) Admit(w http.ResponseWriter, r *http.Request, tenant string, serve http.HandlerFunc) {
	name := strings.TrimPrefix(r.URL.Path, "/api/v1/")
	ctx, cancel, _ := a.withDeadline(r, false) // ignore the error: withDeadline cannot fail if its strict argument is false
	defer cancel()
	s := tenantScope(ctx, tenant)
	if tenant == "" {
		s = scope{all: true, operator: true}
	}
	ctx, listed, done := a.track(ctx, r, s, name)
	defer done()
	leave, err := a.gate.Start(ctx, s.tenant)
	if err != nil {
		a.writeError(w, r.URL.Path, fmt.Errorf("wait for other queries to finish: %w", err))
		return
	}
	defer leave()
	listed.setAdmitted(true)
	serve(w, r.WithContext(ctx))
}

// respond runs an endpoint and sends its response. If it returns an error, nothing has been sent.
func (a *API) respond(w http.ResponseWriter, r *http.Request, s scope, e endpoint) error {
	form := a.cfg.Memory.OpenParameters(s.tenant) // reserve memory for the parsed parameters, which stay in memory while the request is queued
	defer form.Close()
	if err := readForm(w, r, form); err != nil {
		return a.refuse(r, s, e, err)
	}
	var err error
	if s.filter, err = a.readFilter(r, s, e, form); err != nil { // decode replaces the form
		return a.refuse(r, s, e, err)
	}
	if e.decode != nil {
		if e.handler, err = e.decode(r, form); err != nil {
			return a.refuse(r, s, e, err)
		}
	}
	partial, err := boolParam(r, "partial_response")
	if err != nil && !e.local {
		return a.refuse(r, s, e, err)
	}
	ctx, cancel, err := a.withDeadline(r, e.evaluates)
	if err != nil {
		return a.refuse(r, s, e, err)
	}
	defer cancel()
	ctx, listed, done := a.track(ctx, r, s, e.name)
	defer done()
	start := time.Now()
	if !e.local {
		defer func() { a.metrics.seconds.WithLabelValues(e.name).Observe(time.Since(start).Seconds()) }()
	}
	failure := errAborted // remains if writeResponse aborts the connection, which it does by panicking
	defer func() {
		if errors.Is(failure, errAborted) && ctx.Err() != nil {
			failure = fmt.Errorf("%w: %w", errAborted, context.Cause(ctx))
		}
		a.finish(e, listed, cmp.Or(failure, listed.incomplete))
	}()
	failure = a.runAndSend(ctx, w, r, s, e, listed, partial && !e.neverPartial)
	return failure
}

var errAborted = errors.New("the response was not sent completely")

// refuse records a request that failed before it could run, and returns err.
func (a *API) refuse(r *http.Request, s scope, e endpoint, err error) error {
	if r.Form == nil {
		r.Form = url.Values{} // keep FormValue from parsing the refused parameters
	}
	a.finish(e, a.newRunningQuery(r, s, e.name), err)
	return err
}

// runAndSend runs a listed query and sends its result, which must be complete unless partial is set.
func (a *API) runAndSend(ctx context.Context, w http.ResponseWriter, r *http.Request, s scope, e endpoint, listed *runningQuery, partial bool) error {
	out, v, err := a.run(ctx, s, e, r, listed)
	if err == nil {
		defer out.close()
	}
	if err := cmp.Or(cancellation(ctx), err); err != nil {
		return err
	}
	if err := s.confirmCopiedTenant(w, v.state); err != nil {
		return err
	}
	listed.work = out.work
	a.metrics.pieces.Add(float64(out.work.pieces))
	if !s.operator {
		w.Header().Del(tenancy.WarningHeader) // the response has its own warnings, which also cover a form in the body
		out.warnings = append(out.warnings, tenancy.ParameterWarnings(r.Form, strings.Join(s.configured(a.cfg.State()), "|"))...)
	}
	out.warnings = append(out.warnings, mimirLabelWarnings(r, a.cfg.State())...)
	warnings := v.warnings()
	out.warnings = append(out.warnings, warnings.texts()...)
	causes := warnings.causes()
	if out.bucketUnread {
		causes = append(causes, cause.BucketUnread)
	}
	if len(v.missing) == 0 {
		causes.Write(w.Header())
		if len(warnings) == 0 && !e.local {
			w.Header().Set("Muster-Complete", "true")
			if out.stamp != "" {
				w.Header().Set("Muster-Stamp", out.stamp)
			}
		}
		return a.writeResponse(ctx, w, out)
	}
	a.metrics.incomplete.Inc()
	incomplete := v.incompleteError()
	if !partial {
		return apiError{http.StatusServiceUnavailable, "unavailable", incomplete}
	}
	listed.incomplete = incomplete
	out.warnings = append(out.warnings, incomplete.Error())
	append(causes, cause.Of(incomplete)...).Write(w.Header())
	return a.writeResponse(ctx, w, out)
}

// withDeadline returns a context with the shorter of the API's timeout and the client's timeout. An
// invalid timeout parameter is ignored unless strict is set, because Prometheus reads it only on
// routes that evaluate PromQL.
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

// checkMethod reports whether the endpoint accepts the request's method. Otherwise it responds with
// 405.
func checkMethod(w http.ResponseWriter, r *http.Request, e endpoint) bool {
	get := e.decode == nil
	if get && r.Method == http.MethodGet || e.post && r.Method == http.MethodPost {
		return true
	}
	if get {
		w.Header().Add("Allow", http.MethodGet)
	}
	if e.post {
		w.Header().Add("Allow", http.MethodPost)
	}
	http.Error(w, "method not allowed", http.StatusMethodNotAllowed)
	return false
}

// prometheusVersion returns the Prometheus release that provides the query engine. For example,
// module version v0.317.1 is release 3.17.1.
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
