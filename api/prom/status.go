package prom

import (
	"cmp"
	"context"
	"net/http"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"go.yaml.in/yaml/v3"

	"github.com/muster-metrics/muster/api/rules"
	"github.com/muster-metrics/muster/cluster/state"
)

// statusHandler returns the handler for a route that describes the server. Grafana, Kiali, pint and
// other tools choose their features based on Prometheus' version, retention and flags.
func statusHandler(describe func(a *API, s scope) (any, error)) handler {
	return func(a *API, _ context.Context, q *query, _ *http.Request) (*response, error) {
		data, err := describe(a, q.scope)
		return &response{data: data}, err
	}
}

func (a *API) buildInfo(ctx context.Context, q *query, _ *http.Request) (*response, error) {
	info := map[string]any{
		"version": prometheusVersion(), "revision": "muster " + a.cfg.Version, "branch": "", "buildUser": "", "buildDate": "",
		"goVersion": runtime.Version(),
	}
	if !q.scope.operator && rules.CheckSelfService(ctx, q.state, q.scope.tenant) == nil {
		info["features"] = map[string]string{"ruler_config_api": "true"} // Grafana then offers to edit rules
	}
	return &response{data: info}, nil
}

// unlimitedReachMs stands for an unlimited retention, because clients read 0 as Prometheus' default of 15 days. It is
// also the longest retention that can be set.
const unlimitedReachMs = 100 * 365 * state.Day

// configsOf returns the settings of the tenants in a scope. A scope of all tenants also has the tenant defaults.
func configsOf(st *state.State, s scope) (all []state.TenantConfig) {
	for _, t := range s.tenants(st) {
		all = append(all, st.TenantConfig(t))
	}
	if s.all || len(all) == 0 {
		all = append(all, st.TenantConfig(nil))
	}
	return all
}

// reach returns the age of the oldest samples that this node's queries can read in any tenant of the scope. Clients
// take it for Prometheus' retention, and hide or flag longer ranges.
func (a *API) reach(s scope) string {
	st := a.cfg.State()
	var longest int64
	for _, c := range configsOf(st, s) {
		retention := c.Retention
		if a.cfg.History.IsEnabled(st) {
			retention = c.BucketRetention
		}
		longest = max(longest, cmp.Or(retention, unlimitedReachMs))
	}
	return promDuration(longest)
}

// promDuration formats a duration in milliseconds as Prometheus does, such as "15d".
func promDuration(ms int64) string {
	return model.Duration(time.Duration(ms) * time.Millisecond).String()
}

// configuration returns the part of a Prometheus configuration that also applies to muster. It has
// no scrape interval, because muster does not scrape.
func (a *API) configuration(s scope) (any, error) {
	strictest := slices.MinFunc(configsOf(a.cfg.State(), s), func(a, b state.TenantConfig) int {
		return cmp.Compare(a.OutOfOrderWindow, b.OutOfOrderWindow)
	})
	text, err := yaml.Marshal(map[string]any{"storage": map[string]any{"tsdb": map[string]any{
		"out_of_order_time_window": promDuration(strictest.OutOfOrderWindow),
		"retention":                map[string]string{"time": a.reach(s)},
	}}})
	return map[string]string{"yaml": string(text)}, err
}

// flags returns the Prometheus flags that are equivalent to the current settings.
func (a *API) flags(s scope) (any, error) {
	q := a.limits()
	out := map[string]string{
		"query.lookback-delta":        promDuration(defaultLookback.Milliseconds()),
		"query.max-concurrency":       strconv.FormatInt(q.Concurrency, 10),
		"query.max-samples":           strconv.FormatInt(q.Samples, 10),
		"query.timeout":               promDuration(q.Timeout.Milliseconds()),
		"storage.tsdb.retention.time": a.reach(s),
	}
	if checkExperimental(a.cfg.State(), s) == nil {
		out["enable-feature"] = "promql-experimental-functions"
	}
	return out, nil
}

// runtimeInfo returns information about this node's process, with the same field names and types as
// Prometheus.
func (a *API) runtimeInfo(s scope) (any, error) {
	return map[string]any{
		"startTime": a.startTime.UTC(), "CWD": "", "hostname": a.cfg.Self, "serverTime": a.cfg.Now().UTC(),
		"reloadConfigSuccess": true, "lastConfigTime": a.startTime.UTC(), "corruptionCount": 0,
		"goroutineCount": runtime.NumGoroutine(), "GOMAXPROCS": runtime.GOMAXPROCS(0), "GOMEMLIMIT": debug.SetMemoryLimit(-1),
		"GOGC": strings.TrimSpace(os.Getenv("GOGC")), "GODEBUG": os.Getenv("GODEBUG"),
		"storageRetention": a.reach(s),
	}, nil
}
