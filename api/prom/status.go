package prom

import (
	"context"
	"net/http"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"go.yaml.in/yaml/v3"

	"github.com/muster-metrics/muster/cluster/state"
)

// described makes the handler of a route that describes the server. Grafana, Kiali, pint and others choose
// what they offer by the version, the retention and the flags of Prometheus.
func described(describe func(a *API, s scope) (any, error)) handler {
	return func(a *API, _ context.Context, q *query, _ *http.Request) (*answer, error) {
		data, err := describe(a, q.scope)
		return &answer{data: data}, err
	}
}

// emptyList makes the handler of a list of rules or alerts, which muster does not have.
func emptyList(field string) handler {
	return described(func(*API, scope) (any, error) { return map[string][]string{field: {}}, nil })
}

func (a *API) buildInfo(scope) (any, error) {
	return map[string]string{
		"version": prometheusVersion(), "revision": "muster " + a.cfg.Version, "branch": "", "buildUser": "", "buildDate": "",
		"goVersion": runtime.Version(),
	}, nil
}

// configOf returns the settings of the tenant that is asked for, or the defaults for all tenants.
func (a *API) configOf(s scope) state.TenantConfig {
	st := a.cfg.State()
	return st.TenantConfig(st.Tenant(s.tenant))
}

// promDuration writes a duration in milliseconds as Prometheus does: 15d.
func promDuration(ms int64) string {
	return model.Duration(time.Duration(ms) * time.Millisecond).String()
}

// configuration answers with the part of Prometheus' configuration that muster has, too. Nothing is
// scraped, so there is no interval.
func (a *API) configuration(s scope) (any, error) {
	c := a.configOf(s)
	text, err := yaml.Marshal(map[string]any{"storage": map[string]any{"tsdb": map[string]any{
		"out_of_order_time_window": promDuration(c.OutOfOrderWindow),
		"retention":                map[string]string{"time": promDuration(c.Retention)},
	}}})
	return map[string]string{"yaml": string(text)}, err
}

// flags answers with the flags of Prometheus that would have the same effect.
func (a *API) flags(s scope) (any, error) {
	c, q := a.configOf(s), a.limits()
	out := map[string]string{
		"query.lookback-delta":        promDuration(defaultLookback.Milliseconds()),
		"query.max-concurrency":       strconv.FormatInt(q.Concurrency, 10),
		"query.max-samples":           strconv.FormatInt(q.Samples, 10),
		"query.timeout":               promDuration(q.Timeout.Milliseconds()),
		"storage.tsdb.retention.time": promDuration(c.Retention),
	}
	if c.ExperimentalFunctions {
		out["enable-feature"] = "promql-experimental-functions"
	}
	return out, nil
}

// runtimeInfo answers about the process of this node. Names and types are those of Prometheus.
func (a *API) runtimeInfo(s scope) (any, error) {
	return map[string]any{
		"startTime": a.began.UTC(), "CWD": "", "hostname": a.cfg.Self, "serverTime": a.cfg.Now().UTC(),
		"reloadConfigSuccess": true, "lastConfigTime": a.began.UTC(), "corruptionCount": 0,
		"goroutineCount": runtime.NumGoroutine(), "GOMAXPROCS": runtime.GOMAXPROCS(0), "GOMEMLIMIT": debug.SetMemoryLimit(-1),
		"GOGC": strings.TrimSpace(os.Getenv("GOGC")), "GODEBUG": os.Getenv("GODEBUG"),
		"storageRetention": promDuration(a.configOf(s).Retention),
	}, nil
}
