package e2e

import (
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/prom"
)

const (
	acmeSelector  = `{customer="acme"}`
	formMediaType = "application/x-www-form-urlencoded"
	// acmeMarker is in the series, the exemplar and the metadata that a filter for acme admits.
	acmeMarker = "visible"
)

// filteredRoute is the response of a route to a request with a filter.
type filteredRoute struct {
	paths  string
	status int
	has    string
}

// filteredRoutes has every path of the write port, apart from writePaths. A new route needs an entry.
var filteredRoutes = []filteredRoute{
	{"/api/v1/query /api/v1/query_range /api/v1/query_exemplars /api/v1/series /api/v1/labels /api/v1/label/{name}/values", 200, acmeMarker},
	{"/api/v1/read /api/v1/metadata /federate", 200, acmeMarker},
	{"/api/v1/export/stamp", 200, "Muster-Stamp"},
	{"/api/v1/export/hidden", 200, `"data":[]`},
	{"/api/v1/rules", 200, `"groups":[]`},
	{"/api/v1/format_query /api/v1/parse_query /api/v1/status/buildinfo /api/v1/status/config /api/v1/status/flags /api/v1/status/runtimeinfo", 200, "success"},
	{"/api/v1/tenant", 200, `"match":"{customer=\"acme\"}"`},
	{"/-/healthy /-/ready /ready", 200, ""},
	{"/api/v1/alerts", 403, "ALERTS"},
	{"/api/v1/status/tsdb /api/v1/tenant/usage /api/v1/tenant/metrics /api/v1/tenant/refusals /api/v1/tenant/rule-groups", 403, "label"},
	{"/api/v1/queries /api/v1/queries/{id}", 403, "label"},
	{"/config/v1/rules /prometheus/config/v1/rules /api/prom/rules /rules", 403, "label"},
	{"/api/v1/admin/tsdb/delete_series /api/v1/tenants/{id}/admin/tsdb/delete_series", 403, ""},
}

var writePaths = []string{"/api/v1/receive", "/api/v1/write", "/api/v1/push", "/api/v1/import/prometheus", "/api/v1/otlp", "/api/v1/otlp/v1/metrics"}

// customersBed returns a cluster whose tenant victim has series of acme, and other data with victimMarker.
func customersBed(t *testing.T, nodes int) *bed {
	b := slottedBed(t, nodes, nodes, fewSlots)
	b.newVictim()
	var req prompb.WriteRequest
	for word, customer := range map[string]string{acmeMarker: "acme", "classified": "classified", "classified_deleted": "gone"} {
		at := time.Now().UnixMilli() - 15_000
		req.Timeseries = append(req.Timeseries, prompb.TimeSeries{
			Labels:    prompb.FromLabels(labels.FromStrings("__name__", word, "customer", customer, "job", word, word, "yes"), nil),
			Samples:   []prompb.Sample{{Timestamp: at, Value: 1}},
			Exemplars: []prompb.Exemplar{{Timestamp: at, Labels: []prompb.Label{{Name: "trace_id", Value: word}}}},
		})
		req.Metadata = append(req.Metadata, prompb.MetricMetadata{MetricFamilyName: word, Type: prompb.MetricMetadata_GAUGE, Help: word})
	}
	raw, err := req.Marshal()
	require.NoError(t, err)
	status, text := b.verdict(0, "victim", snappy.Encode(nil, raw))
	require.Equal(t, http.StatusNoContent, status, text)
	b.cli(0, "series", "delete", "-t", "victim", `{customer="gone"}`)
	return b
}

// readsEverything sends a request for all of a tenant's data to a route, with further parameters.
func (c tokenCaller) readsEverything(pattern, more string) (int, string) {
	method, path, hasMethod := strings.Cut(pattern, " ")
	if !hasMethod {
		method, path = http.MethodGet, pattern
	}
	path = regexp.MustCompile(`\{\w+\}`).ReplaceAllString(strings.ReplaceAll(path, "{$}", ""), "job")
	now := time.Now()
	params := url.Values{
		"query": {`{job=~".+"}`}, "stamp_range": {fmt.Sprint("0,", now.UnixMilli())}, "stats": {"all"},
		"start": {fmt.Sprint(now.Unix() - 3*3600)}, "end": {fmt.Sprint(now.Unix())}, "step": {"10"},
	}
	if regexp.MustCompile(`/(series|federate)$`).MatchString(path) {
		params.Set("match[]", `{job=~".+"}`)
	}
	if path == "/federate" {
		params.Del("start")
		params.Del("end")
	}
	if path != "/api/v1/read" {
		return c.send(method, path+"?"+params.Encode()+more, nil)
	}
	all := []*prompb.LabelMatcher{{Type: prompb.LabelMatcher_RE, Name: "job", Value: ".+"}}
	raw, err := (&prompb.ReadRequest{Queries: []*prompb.Query{{EndTimestampMs: now.UnixMilli(), Matchers: all}}}).Marshal()
	require.NoError(c.t, err)
	return c.send(http.MethodPost, path+"?"+more, snappy.Encode(nil, raw), "Content-Type", "application/x-protobuf")
}

func TestNoRouteLeaksThroughAFilter(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := customersBed(t, 3)
		b.cli(0, "tenant", "create", "second")
		withFlags := func(flags ...string) tokenCaller { return b.tenantCaller(b.newTenantToken("victim", flags...)) }
		whole := withFlags()
		callers := map[tokenCaller][]string{
			withFlags("--access", "read", "--match", acmeSelector): {""},
			withFlags("--label", "customer=acme"):                  {""},
			whole:                                                  {"&extra_label=customer=acme", "&extra_filters[]=" + url.QueryEscape(acmeSelector), "&extra_filters=" + url.QueryEscape(acmeSelector)},
		}
		several := withFlags("--label", "customer=acme", "--also", "second")
		patterns, _ := b.nodes[0].node.Routes()
		for _, pattern := range patterns {
			path := pattern[strings.Index(pattern, "/"):]
			if slices.Contains(writePaths, path) {
				continue
			}
			path, _, _ = strings.Cut(path, "/{namespace}")
			i := slices.IndexFunc(filteredRoutes, func(r filteredRoute) bool { return slices.Contains(strings.Fields(r.paths), path) })
			if !assert.GreaterOrEqual(t, i, 0, "add %s to filteredRoutes", pattern) {
				continue
			}
			want := filteredRoutes[i]
			if want.has == acmeMarker {
				_, text := whole.readsEverything(pattern, "")
				assert.Regexp(t, victimMarker, text, "%s without a filter", pattern)
			}
			for c, filters := range callers {
				for _, filter := range filters {
					code, text := c.readsEverything(pattern, filter)
					assert.Equal(t, want.status, code, "%s %s: %s", pattern, filter, text)
					assert.Contains(t, text, want.has, "%s %s", pattern, filter)
					assert.NotRegexp(t, victimMarker, text, "%s %s", pattern, filter)
				}
			}
			for _, widening := range []string{"", "&extra_label=customer=classified", "&extra_label=customer=", `&extra_filters[]={job!=""}`} {
				_, text := several.readsEverything(pattern, widening)
				assert.NotRegexp(t, victimMarker, strings.ReplaceAll(text, `customer=\"classified\"`, ""), "%s %s", pattern, widening)
			}
		}

		stamps := map[string]bool{}
		for _, filter := range []string{"", "&extra_label=customer=acme", "&extra_label=customer=b"} {
			stamps[matchIn(t, whole.gets("/api/v1/export/stamp?stamp_range=0,1"+filter, 200, ""), `Muster-Stamp:\[(\w+)`)] = true
		}
		require.Len(t, stamps, 3)
		whole.gets("/api/v1/export/hidden", 200, `"id"`)
	})
}

func TestEveryReadAppliesOrRefusesAFilterInAnyPlace(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := customersBed(t, 3)
		tenant := b.tenantCaller(b.newTenantToken("victim"))
		operator := b.callerOf("https://"+b.nodes[0].cfg.HTTP, strings.TrimSpace(b.cli(0, "token", "create", "--role", "admin")))
		ofTenant, ofOperator := b.nodes[0].node.Routes()
		const filter = "extra_label=customer%3Dacme"
		for _, pattern := range ofOperator {
			code, text := operator.readsEverything(pattern, "&tenant=victim&"+filter)
			assert.NotRegexp(t, victimMarker, text, pattern)
			assert.Equal(t, slices.Contains(prom.Paths(), pattern) && pattern != "/api/v1/alerts", code == http.StatusOK, "%s: %s", pattern, text)
		}
		for c, patterns := range map[tokenCaller][]string{tenant: ofTenant, operator: ofOperator} {
			for _, pattern := range patterns {
				path := strings.TrimPrefix(pattern, "GET ")
				if path[0] != '/' || slices.Contains(writePaths, path) {
					continue
				}
				path = regexp.MustCompile(`\{\w+\}`).ReplaceAllString(strings.ReplaceAll(path, "{$}", ""), "a")
				code, text := c.send(http.MethodGet, path, []byte(filter), "Content-Type", formMediaType)
				assert.Equal(t, http.StatusBadRequest, code, "%s: %s", path, text)
			}
			for media, form := range map[string]string{
				formMediaType:                     filter,
				"multipart/form-data; boundary=x": "--x\r\nContent-Disposition: form-data; name=\"extra_label\"\r\n\r\ncustomer=acme\r\n--x--\r\n",
			} {
				_, text := c.send(http.MethodPost, "/api/v1/labels", []byte(form), "Content-Type", media)
				require.Contains(t, text, acmeMarker)
				require.NotRegexp(t, victimMarker, text)
			}
			c.gets("/api/v1/labels?extra_label=a;b", http.StatusBadRequest, "")
		}
		tenant.gets("/api/v1/tenant?extra_label=a;b", http.StatusBadRequest, "")
	})
}

func TestABindingIsNeverLost(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "a")
		b.tenantCaller(b.newTenantToken("a")).pushes(`classified{host="web-8"} 1`, http.StatusNoContent)
		writer := b.newTenantToken("a", "--label", "host=web-7", "--name", "writer")
		reader := b.newTenantToken("a", "--access", "read", "--match", `{host=~"web-7|a,b"}`, "--name", "reader")
		requireBound := func(tokens ...string) {
			t.Helper()
			for _, token := range tokens {
				text := b.tenantCaller(token).gets(`/api/v1/query?query={host!=""}`, http.StatusOK, `"host":"web-7"`)
				require.NotContains(t, text, "web-8")
			}
		}
		b.tenantCaller(writer).pushes(`up{host="web-8"} 1`, http.StatusNoContent)
		requireBound(writer, reader)
		list := b.cli(0, "tenant", "token", "list", "a")
		require.Contains(t, list, `label host="web-7"`)
		require.Contains(t, list, `match {host=~"web-7|a,b"}`)

		backup := filepath.Join(b.dir, "backup")
		b.cli(0, "snapshot", "save", backup)
		for _, token := range []string{writer, reader} {
			id := matchIn(t, token, `\.([^.]+)\.[^.]+$`)
			requireBound(strings.TrimSpace(b.cli(0, "tenant", "token", "rotate", "a", id)))
			b.cli(0, "tenant", "token", "revoke", "a", id)
			requireBound(strings.TrimSpace(b.cli(0, "tenant", "token", "rotate", "a", id)))
		}
		b.cli(0, "snapshot", "restore", backup, "--keep-tokens=false", "--confirm", "test")
		requireBound(writer, reader)
		b.stop(0)
		b.start(0)
		b.settle()
		requireBound(writer, reader)
	})
}

func TestABindingSurvivesARecovery(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots)
		b.cli(0, "tenant", "create", "a")
		c := b.tenantCaller(b.newTenantToken("a", "--access", "read", "--match", acmeSelector, "--label", "host=web-7"))
		b.stop(1)
		b.stop(2)
		time.Sleep(time.Minute)
		b.cli(0, "cluster", "recover", "--as-sole-voter", "--confirm", "test")
		token := b.nodes[0].node.Cluster.State().Tenant("a").GetTokens()[0]
		require.Equal(t, acmeSelector, token.GetMatch())
		require.Len(t, token.GetLabels(), 1)
		code, _ := c.send(http.MethodGet, "/api/v1/tenant/usage", nil)
		require.NotEqual(t, http.StatusOK, code)
	})
}

func TestDoubtfulBindingsAreRefusedOrNoted(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "a")
		b.cli(0, "tenant", "create", "b")
		b.cli(0, "settings", "set", "split_tenant_label=team")
		for flags, want := range map[string]string{
			`--access read --match ''`: "empty", `--access read --match {}`: "1 to 100 matchers", `--access read --match {a=`: "invalid selector",
			`--access read --match a --match b`: "more than once", `--match up`: "--access read", `--access rules --label a=b`: "rules",
			`--label ''`: "NAME=VALUE", `--label a=`: "invalid label", `--label __name__=up`: "__", `--label team=b`: "split_tenant_label",
			`--also b --label tenant_id=b`: "--also",
		} {
			out, msg, code := b.try(0, append([]string{"tenant", "token", "create", "a"}, shellWords(flags)...)...)
			assert.NotZero(t, code, flags)
			assert.Empty(t, out, flags)
			assert.Contains(t, msg, want, flags)
		}
		_, msg, code := b.try(0, "tenant", "token", "create", "a", "--access", "read", "--match", `{env!="prod"}`)
		require.Zero(t, code, msg)
		require.Contains(t, msg, "also matches every series without its labels")
		require.Contains(t, msg, "tenant_auth is header")
	})
}
