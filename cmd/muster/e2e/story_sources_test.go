package e2e

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

const (
	deltaSum, cumulativeSum = 1, 2
	otlpPath                = "/api/v1/otlp/v1/metrics"
)

// writesWith sends remote write to a URL with parameters.
func (c tokenCaller) writesWith(params string, samples ...sample) {
	c.t.Helper()
	code, text := c.send(http.MethodPost, "/api/v1/write?"+params, snappy.Encode(nil, body(samples...)), "Content-Type", "application/x-protobuf")
	require.Equal(c.t, http.StatusNoContent, code, text)
}

// exportsSum sends the current value of a monotonic OTLP sum from a host without a service.instance.id.
func (c tokenCaller) exportsSum(params, host, name string, temporality int, value float64) {
	c.t.Helper()
	export := fmt.Appendf(nil, `{"resourceMetrics":[{"resource":{"attributes":[{"key":"host.name","value":{"stringValue":%q}}]},"scopeMetrics":[{"metrics":[
		{"name":%q,"sum":{"isMonotonic":true,"aggregationTemporality":%d,"dataPoints":[{"timeUnixNano":"%d","asDouble":%v}]}}]}]}]}`,
		host, name, temporality, time.Now().UnixNano(), value)
	code, text := c.send(http.MethodPost, otlpPath+"?"+params, export, "Content-Type", "application/json")
	require.Equal(c.t, http.StatusOK, code, text)
	require.NotContains(c.t, text, "rejected ")
}

// scalar returns the only value of a query.
func (b *bed) scalar(tenant, query string, flags ...string) float64 {
	b.t.Helper()
	result := b.query(0, append(append([]string{"-t", tenant}, flags...), query)...)
	require.Len(b.t, result, 1, query)
	var value float64
	for _, value = range result {
	}
	return value
}

func TestSourcesStayApartInANewCluster(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots)
		b.cli(0, "tenant", "create", "a")
		c := b.tenantCaller(b.newTenantToken("a"))
		for i := range 21 {
			for k, name := range []string{"north", "south"} {
				total := float64(k*1e6 + 1000 + 15*i)
				c.writesWith("extra_label=site="+name, sample{labels.FromStrings("__name__", "requests"), time.Now().UnixMilli(), total})
				c.exportsSum("", name, "packets", cumulativeSum, total)
				c.exportsSum("extra_label=site="+name, "web", "bytes", cumulativeSum, total)
				time.Sleep(7500 * time.Millisecond)
			}
		}
		for _, metric := range []string{"requests", "packets_total", "bytes_total"} {
			require.InDelta(t, 2, b.scalar("a", "sum(rate("+metric+"[5m]))"), 0.1, metric)
		}

		at := time.Now().UnixMilli()
		for _, replica := range []string{"one", "two"} {
			b.write(0, "a", sample{labels.FromStrings("__name__", "up", "__replica__", replica, "cluster", "eu"), at, 1})
		}
		b.write(0, "a", sample{labels.FromStrings("__name__", "up", "cluster", "us"), at, 1}, sample{labels.FromStrings("__name__", "up", "__replica__", "x"), at, 1})
		require.InDelta(t, 1, b.scalar("a", `count(up{cluster="eu"})`), 0)
		require.Len(t, b.query(0, "-t", "a", `up{cluster="us"} or up{__replica__="x"}`), 2, "series with only one of the labels stay as they are")
	})
}

func TestCounterFunctionsRefuseDeltas(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "a")
		c := b.tenantCaller(b.newTenantToken("a"))
		for i := range 20 {
			time.Sleep(15 * time.Second)
			c.exportsSum("", "old", "orders", deltaSum, 150)
			c.exportsSum("", "new", "orders", cumulativeSum, float64(1000+150*i))
		}
		now := time.Now().Unix()
		for _, query := range []string{
			"rate(orders_total[5m])", "sum(irate(orders_total[5m]))", "increase(orders_total[7d])", "resets((orders_total[5m]))",
			"rate(sum(orders_total)[5m:15s])", "rate(last_over_time(orders_total[1m])[5m:15s])", "max_over_time(rate(orders_total[1m])[5m:])",
			"rate(max_over_time(orders_total[1m])[5m:])", "delta(orders_total[5m])",
		} {
			for range 2 { // the second may use a cache
				c.gets("/api/v1/query?query="+url.QueryEscape(query), http.StatusUnprocessableEntity, "use sum_over_time")
				c.gets(fmt.Sprintf("/api/v1/query_range?start=%d&end=%d&step=600&query=%s", now-2*86400, now, url.QueryEscape(query)), http.StatusUnprocessableEntity, "use sum_over_time")
			}
		}
		require.InDelta(t, 10, b.scalar("a", `sum_over_time(orders_total{host_name="old"}[5m]) / 300`), 0.01)
		require.InDelta(t, 10, b.scalar("a", `rate(orders_total{__temporality__=""}[5m])`), 0.01)
		require.Len(t, b.query(0, "-t", "a", `max_over_time(sum_over_time(orders_total[1m])[5m:15s])`), 2)
	})
}

// The series limit has room for the former series only.
func TestTheRaiseRenamesSeriesWithoutDoublingOrRefusingThem(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, _ := version10Bed(t, raiseSoon)
		b.cli(0, "tenant", "create", "a", "--active-series", "5")
		c := b.tenantCaller(b.newTenantToken("a"))
		scrape := func() {
			c.writesWith("extra_label=site=north", sample{labels.FromStrings("__name__", "one"), time.Now().UnixMilli(), 1})
			c.exportsSum("", "web1", "single", cumulativeSum, 1)
			c.exportsSum("", "web1", "delta", deltaSum, 1)
			for _, site := range []string{"north", "south", "west"} {
				time.Sleep(5 * time.Second)
				c.writesWith("extra_label=site="+site, sample{labels.FromStrings("__name__", "merged"), time.Now().UnixMilli(), 1})
			}
		}
		scrape()
		require.Empty(t, b.query(0, "-t", "a", `{site!=""} or single_total{host_name!=""} or {__temporality__!=""}`), "older nodes would not add the labels")
		for range 40 {
			scrape()
		}
		for _, metric := range []string{"one", "single_total", "delta_total"} {
			counts := "(count(" + metric + ") or vector(0))[9m50s:1s]"
			require.InDelta(t, 1, b.scalar("a", "max_over_time("+counts+")"), 0, metric)
			require.InDelta(t, 1, b.scalar("a", "min_over_time("+counts+")"), 0, metric)
		}
		require.InDelta(t, 3, b.scalar("a", "max_over_time(count(merged)[10m:1s])"), 0)
		require.Len(t, b.query(0, "-t", "a", `one{site="north"} or single_total{host_name="web1"} or {__temporality__="delta"} or count(merged{site!=""}) == 3`), 4)

		unknown := snappy.Encode(nil, body(sample{labels.FromStrings("__name__", "unknown"), time.Now().UnixMilli(), 1}))
		code, text := c.send(http.MethodPost, "/api/v1/write?extra_label=site=north", unknown, "Content-Type", "application/x-protobuf")
		require.Equal(t, http.StatusBadRequest, code, "the limit still applies to new series: %s", text)
		b.cli(0, "tenant", "set", "a", "--active-series", "8")
		c.writesWith("", sample{labels.FromStrings("__name__", "unknown"), time.Now().UnixMilli(), 1})
	})
}

func TestTextComesWithEveryMethodButNotFromAForeignPage(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := singleBed(t)
		c := b.tenantCaller("")
		for _, method := range []string{http.MethodGet, http.MethodPut} {
			var zipped bytes.Buffer
			w := gzip.NewWriter(&zipped)
			fmt.Fprintf(w, "pushed{method=%q} 1\n", method)
			require.NoError(t, w.Close())
			code, text := c.send(method, textPath, zipped.Bytes(), "Content-Encoding", "gzip")
			require.Equal(t, http.StatusNoContent, code, text)
			for _, header := range [][]string{{"Origin", "http://page.example"}, {"Sec-Fetch-Site", "cross-site"}} {
				require.Equal(t, http.StatusForbidden, c.pageRequest(method, "localhost:19291", textPath, "pushed 1\n", header...), "%s with %s", method, header)
			}
		}
		c.gets(textPath, http.StatusMethodNotAllowed, "body") // as after a redirect
		require.InDelta(t, 2, b.scalar("default-tenant", "count(pushed)"), 0)
	})
}

func TestReadsRefuseOnlyTheParametersThatTheyWouldIgnore(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := singleBed(t).tenantCaller("")
		c.pushes("up 1", http.StatusNoContent)
		const form = "application/x-www-form-urlencoded"
		times := fmt.Sprintf("query=up&time=%[1]d&start=%[1]d&end=%[1]d&step=15", time.Now().Unix()+1)
		for _, defaults := range []string{
			"timeout=60s&limit=100", // Grafana
			"nocache=1",             // vmalert
			"dedup=true&partial_response=true&max_source_resolution=auto&engine=prometheus&analyze=false&explain=false&lookback_delta=300&stats=&storeMatch[]=&" +
				url.Values{"shard_info": {`{"shard_index":0,"total_shards":1,"by":true}`}}.Encode(), // Thanos
		} {
			for _, path := range []string{"/api/v1/query", "/api/v1/query_range"} {
				c.gets(path+"?"+times+"&"+defaults, http.StatusOK, `"1"]`)
				code, text := c.send(http.MethodPost, path, []byte(times+"&"+defaults), "Content-Type", form)
				require.Equal(t, http.StatusOK, code, text)
			}
		}
		for _, request := range []string{
			"/api/v1/query?round_digits=2", "/api/v1/query?max_lookback=1h", "/api/v1/query_range?latency_offset=1m", "/api/v1/query?storeMatch[]=x",
			"/api/v1/query?match[]=x", "/api/v1/labels?match=x", "/api/v1/label/job/values?match=x", "/api/v1/status/tsdb?match[]=x", "/federate?start=1",
		} {
			_, param, _ := strings.Cut(request, "?")
			name, _, _ := strings.Cut(param, "=")
			c.gets(request+"&query=up", http.StatusBadRequest, `invalid parameter \"`+name+`\"`)
		}
		code, text := c.send(http.MethodPost, "/api/v1/query", []byte("query=up&round_digits=2"), "Content-Type", form)
		require.Equal(t, http.StatusBadRequest, code, text)
	})
}

func TestAChangeOfRelabelWarnsIfItMergesActiveSeries(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots)
		b.cli(0, "tenant", "create", "a")
		for _, pod := range []string{"x", "y", "z"} {
			b.write(0, "a", sample{labels.FromStrings("__name__", "requests", "pod", pod, "ip", pod), time.Now().UnixMilli(), 1})
		}
		set := func(rules string, flags ...string) string {
			return b.messagesOf(0, append([]string{"tenant", "set", "a", "--relabel", b.save("rules.yml", rules)}, flags...)...)
		}
		const merging = `[{"action": "labeldrop", "regex": "pod|ip"}]`
		require.Contains(t, set(merging, "--dry-run"), `relabel merges 2 active series of requests into others, such as {__name__="requests"}`)
		require.Contains(t, b.messagesOf(0, "settings", "set", "--dry-run", "tenant_defaults.relabel="+merging), "tenant a: relabel merges 2")
		require.NotContains(t, set(`[{action: drop, source_labels: [pod], regex: x|y}]`, "--dry-run"), "warning")
		require.NotContains(t, set(`[{action: labeldrop, regex: ip}]`), "warning")
		b.write(0, "a", sample{labels.FromStrings("__name__", "requests", "pod", "x", "ip", "x"), time.Now().UnixMilli(), 1})
		require.NotContains(t, set(`[{action: labeldrop, regex: ip|other}]`), "warning", "a series is not merged with its own successor")
		time.Sleep(6 * time.Minute)
		require.NotContains(t, set(merging), "warning", "the series have ended")

		_, msg, code := b.try(0, "tenant", "set", "a", "--relabel", b.save("rules.yml", "- {target_label: stage, replacement: '%{STAGE}'}"))
		require.NotZero(t, code)
		require.Contains(t, msg, "line 1: the placeholder %{STAGE}")
		require.NotContains(t, set("- {target_label: load, replacement: '100%${1}'} # %{STAGE}"), "placeholder")
	})
}

func TestRulesApplyNamesAllErrorsAndWarnsOfTheTenantLabel(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "a")
		file := func(name, expr string) string {
			return b.save(name, "groups: [{name: g, concurrency: 2, rules: [{record: r, expr: '"+expr+"'}]}]")
		}
		_, msg, code := b.try(0, "rules", "apply", "-t", "a", file("x.yml", "up default 0"), file("y.yml", "rate(up)"))
		require.NotZero(t, code)
		require.Regexp(t, `x.yml: line 1: .*MetricsQL.*\n.*y.yml: line 1: .*MetricsQL`, msg)

		apply := func(expr string) string {
			return b.messagesOf(0, "rules", "apply", "-t", "a", "--dry-run", file("x.yml", expr), file("y.yml", expr))
		}
		out := apply(`up{tenant_id=~".+"}`)
		require.Contains(t, out, `namespaces "x", "y": a rule reads only its own tenant`)
		require.Equal(t, 2, strings.Count(out, "warning:"), out)
		require.NotContains(t, apply(`sum by (tenant_id) (up{tenant_id=~".*"})`), "own tenant")
		b.write(0, "a", sample{labels.FromStrings("__name__", "up", "tenant_id", "customer"), time.Now().UnixMilli(), 1})
		require.NotContains(t, apply(`up{tenant_id=~".+"}`), "own tenant")
	})
}
