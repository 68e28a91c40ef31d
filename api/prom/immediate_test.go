package prom

import (
	"context"
	"encoding/json"
	"errors"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// Kiali, pint and query editors call these Prometheus endpoints, which must work without a leader.
func TestOtherToolsFindWhatTheyAskAPrometheusFor(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1, 1, func(c *Config) {
			c.ReadPoint = func(context.Context) (uint64, error) { return 0, errors.New("there is no leader") }
		})
		b.Apply(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{RetentionMs: new((3 * 24 * time.Hour).Milliseconds())}})
		own, all := b.members[0].api.Tenant("a"), b.members[0].api.AllTenants()
		for path, want := range map[string]string{
			"format_query?query=sum(rate(m[5m]))by(x)/2": `"sum by (x) (rate(m[5m])) / 2"`,
			"status/config":      `"storage:\n    tsdb:\n        out_of_order_time_window: 2h\n        retention:\n            time: 3d\n"`,
			"status/flags":       `"storage.tsdb.retention.time":"3d"`,
			"status/runtimeinfo": `"storageRetention":"3d"`,
			"status/buildinfo":   `"version":"3.`,
		} {
			path, form, _ := strings.Cut(path, "?")
			got := ask(t, own, path, form)
			require.Equal(t, 200, got.code, "%s: %s", path, got.Error)
			require.Contains(t, string(got.Data), want, path)
			require.Equal(t, 200, ask(t, all, path, form).code, path)
		}
		require.Contains(t, string(ask(t, all, "status/flags", "").Data), `"storage.tsdb.retention.time":"15d"`)
		require.Equal(t, 400, ask(t, own, "format_query", "query=sum(").code)
	})
}

func TestExpressionsAreParsedAsPrometheusDoes(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1, 1)
		parse := func(expr string) string {
			t.Helper()
			got := ask(t, b.members[0].api.Tenant("a"), "parse_query", url.Values{"query": {expr}}.Encode())
			require.Equal(t, 200, got.code, got.Error)
			return string(got.Data)
		}
		selector := func(kind, name, more string) string {
			return `{"type":"` + kind + `","name":"` + name + `","matchers":[{"name":"__name__","type":"=","value":"` + name + `"}],
			"offset":0,"offsetExpr":null,"startOrEnd":null,"timestamp":null,"anchored":false,"smoothed":false` + more + `}`
		}
		require.JSONEq(t, `{"type":"binaryExpr","op":"/","bool":false,"lhs":`+selector("vectorSelector", "foo", "")+`,"rhs":`+selector("vectorSelector", "bar", "")+`,
		"matching":{"card":"one-to-one","labels":[],"on":false,"include":[],"fillValues":{"lhs":null,"rhs":null}}}`, parse("foo/bar"))
		require.JSONEq(t, `{"type":"aggregation","op":"topk","grouping":["x"],"without":true,"param":{"type":"numberLiteral","val":"2"},"expr":
		{"type":"call","func":{"name":"rate","argTypes":["matrix"],"variadic":0,"returnType":"vector"},"args":[`+selector("matrixSelector", "m", `,"range":300000,"rangeExpr":null`)+`]}}`,
			parse("topk without (x) (2, rate(m[5m]))"))
		require.Contains(t, parse(`-(max_over_time(m[1h:1m] offset 5m @ end()))`), `"startOrEnd":"end"`)
		require.Contains(t, parse(`label_replace(m @ 10, "a", "b", "c", "d")`), `"timestamp":10000`)
	})
}

func TestExperimentalFunctionsNeedTheTenantsField(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1, 1)
		b.AddTenant("a")
		h := b.members[0].api.Tenant("a")
		for _, expr := range []string{"sort_by_label(m, 'x')", "limitk(2, m)"} {
			for _, path := range []string{"query", "format_query", "parse_query"} {
				got := ask(t, h, path, instant(expr))
				require.Equal(t, 400, got.code, expr)
				require.Contains(t, got.Error, "muster tenant set a --experimental-functions", expr)
			}
		}
		b.Apply(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Query: &clusterpb.QueryOptions{ExperimentalFunctions: new(true)}}})
		for _, expr := range []string{"sort_by_label(m, 'x')", "limitk(2, m)"} {
			ask(t, h, "query", instant(expr)).requireComplete(t)
		}
		require.Contains(t, string(ask(t, h, "status/flags", "").Data), "promql-experimental-functions")
		require.Equal(t, 400, ask(t, b.members[0].api.Tenant("other"), "query", instant("limitk(2, m)")).code)
	})
}

func TestAQueryHasStatisticsIfTheyAreAskedFor(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := shown(t)
		stats := func(value string) (s struct {
			Stats *struct {
				Timings map[string]float64
				Samples struct {
					TotalQueryableSamples        int64
					TotalQueryableSamplesPerStep []any
				}
			}
		},
		) {
			t.Helper()
			require.NoError(t, json.Unmarshal([]byte(b.members[0].query("a", "sum(m)", "stats", value).requireComplete(t)), &s))
			return s
		}
		require.Nil(t, stats("").Stats)
		require.EqualValues(t, 3, stats("true").Stats.Samples.TotalQueryableSamples)
		require.Empty(t, stats("true").Stats.Samples.TotalQueryableSamplesPerStep)
		require.Len(t, stats("all").Stats.Samples.TotalQueryableSamplesPerStep, 1)
		require.Contains(t, stats("all").Stats.Timings, "evalTotalTime")
	})
}
