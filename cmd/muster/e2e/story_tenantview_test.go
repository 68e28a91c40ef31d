package e2e

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cmd/muster/server"
)

// tenantViewPaths are the routes that only the tenants' console needs.
var tenantViewPaths = []string{"/api/v1/tenant", "/api/v1/tenant/usage", "/api/v1/tenant/refusals", "/api/v1/tenant/rule-groups"}

// tokenCaller sends requests to one port with one token, which may be empty.
type tokenCaller struct {
	t           *testing.T
	client      *http.Client
	base, token string
}

func (b *bed) callerOf(base, token string) tokenCaller {
	client := &http.Client{Transport: &http.Transport{DialContext: network.Dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	b.t.Cleanup(client.CloseIdleConnections)
	return tokenCaller{b.t, client, base, token}
}

func (b *bed) newTenantToken(tenant string, flags ...string) string {
	return strings.TrimSpace(b.cli(0, append([]string{"tenant", "token", "create", tenant}, flags...)...))
}

// send returns the status, and the headers and the body as one text.
func (c tokenCaller) send(method, path string, body []byte, header ...string) (int, string) {
	c.t.Helper()
	req, err := http.NewRequestWithContext(c.t.Context(), method, c.base+path, bytes.NewReader(body))
	require.NoError(c.t, err)
	if c.token != "" {
		req.Header.Set("Authorization", "Bearer "+c.token)
	}
	for pair := range slices.Chunk(header, 2) {
		req.Header.Set(pair[0], pair[1])
	}
	resp, err := c.client.Do(req)
	require.NoError(c.t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	require.NoError(c.t, err)
	if resp.Header.Get("Content-Encoding") == "snappy" {
		text, err = snappy.Decode(nil, text)
		require.NoError(c.t, err)
	}
	return resp.StatusCode, fmt.Sprintf("%v\n%s", resp.Header, text)
}

// gets requires a status and a part of the response, and returns the response.
func (c tokenCaller) gets(path string, status int, want string, header ...string) string {
	c.t.Helper()
	code, text := c.send(http.MethodGet, path, nil, header...)
	require.Equal(c.t, status, code, "%s: %s", path, text)
	require.Contains(c.t, text, want, path)
	return text
}

// refusedOnEachNode sends one sample that is too old through each node.
func (b *bed) refusedOnEachNode(tenant string, series labels.Labels) {
	for i := range b.nodes {
		code, text := b.verdict(i, tenant, snappy.Encode(nil, body(sample{series, 1000, 1})))
		require.Equal(b.t, http.StatusBadRequest, code, text)
	}
}

// allRoutes returns "METHOD PATH" for the routes of both ports. TestOpenAPIHasEveryRoute ensures that the OpenAPI
// document lists the admin API's routes.
func (b *bed) allRoutes() (routes []string) {
	patterns := slices.Concat(b.nodes[0].node.Routes())
	var document struct{ Paths map[string]map[string]any }
	require.Equal(b.t, http.StatusOK, b.report(0, "/openapi.json", &document))
	for path, methods := range document.Paths {
		for method := range methods {
			patterns = append(patterns, strings.ToUpper(method)+" /api/v1"+path)
		}
	}
	for _, pattern := range patterns {
		if strings.HasPrefix(pattern, "/") {
			routes = append(routes, "GET "+pattern, "POST "+pattern, "PUT "+pattern, "DELETE "+pattern)
		} else {
			routes = append(routes, pattern)
		}
	}
	slices.Sort(routes)
	return slices.Compact(routes)
}

// asksForVictim sends a request that is valid for a route, and whose path and parameters name the tenant "victim".
func (c tokenCaller) asksForVictim(route string, header ...string) (int, string) {
	method, path, _ := strings.Cut(route, " ")
	path = strings.NewReplacer("{$}", "", "label/{name}", "label/job").Replace(path)
	path = regexp.MustCompile(`\{\w+\}`).ReplaceAllString(path, "victim")
	now := time.Now()
	params := url.Values{
		"tenant": {"victim"}, "tenant_id": {"victim"}, "query": {`{job=~".+"}`},
		"start": {fmt.Sprint(now.Unix()/10*10 - 3*3600)}, "end": {fmt.Sprint(now.Unix())}, "step": {"10"}, // long enough for the result cache
	}
	if regexp.MustCompile(`/(series|labels|values|rules|federate|export)\b`).MatchString(path) {
		params.Set("match[]", `{job=~".+"}`)
	}
	var raw []byte
	var err error
	switch {
	case method != http.MethodPost:
	case strings.Contains(path, "/rules/"):
		raw = []byte("{name: victim, rules: [{record: planted, expr: vector(1)}]}")
	case strings.Contains(path, "/otlp"):
		raw, err = visitors(now, 1).MarshalProto()
	case path == "/api/v1/read":
		raw, err = (&prompb.ReadRequest{Queries: []*prompb.Query{{
			EndTimestampMs: now.UnixMilli(), Matchers: []*prompb.LabelMatcher{{Type: prompb.LabelMatcher_RE, Name: "job", Value: ".+"}},
		}}}).Marshal()
		raw = snappy.Encode(nil, raw)
	default:
		raw = snappy.Encode(nil, body(sample{labels.FromStrings("__name__", "planted", "tenant_id", "victim"), now.UnixMilli(), 1}))
		header = append(header, "Content-Encoding", "snappy")
	}
	require.NoError(c.t, err)
	return c.send(method, path+"?"+params.Encode(), raw, append(header, "Content-Type", "application/x-protobuf")...)
}

// victimMarker matches the data that newVictim gives to its tenant.
const victimMarker = `classified|\b7654321\b`

// newVictim creates a tenant with series, metadata, a limit, refusals, an alert and a failed query.
func (b *bed) newVictim() tokenCaller {
	b.cli(0, "tenant", "create", "victim", "--self-service", "--active-series", "7654321")
	series := labels.FromStrings("__name__", "classified", "job", "classified", "classified", "yes")
	b.write(0, "victim", sample{series, time.Now().UnixMilli(), 1})
	b.describes(0, "victim", prompb.MetricMetadata{MetricFamilyName: "classified", Type: prompb.MetricMetadata_GAUGE, Help: "classified"})
	b.refusedOnEachNode("victim", series)
	const group = "interval: 5s, rules: [{alert: classified, expr: vector(1), labels: {job: classified}}]"
	b.cli(0, "rules", "apply", "-t", "victim", "victim="+yamlFile(b.t, "groups: [{name: victim, "+group+"}, {name: classified, "+group+"}]"))
	victim := b.callerOf("http://"+b.nodes[1].cfg.Write, b.newTenantToken("victim", "--access", "read", "--access", "rules"))
	victim.gets("/api/v1/query?query=classified(", http.StatusBadRequest, "parse error")
	time.Sleep(20 * time.Second)
	return victim
}

func TestEveryRouteKeepsTenantsApart(t *testing.T) {
	for auth, nodes := range map[string]int{"token": 3, "header": 5} {
		t.Run(auth, func(t *testing.T) {
			inBubble(t, func(t *testing.T) { keepsTenantsApart(t, auth, nodes) })
		})
	}
}

func keepsTenantsApart(t *testing.T, auth string, nodes int) {
	b := slottedBed(t, nodes, 3, fewSlots, func(c *server.Config) { c.Zone = "zone-" + c.Name })
	victim := b.newVictim()
	b.cli(0, "tenant", "create", "bystander")
	b.cli(0, "tenant", "create", "other", "--self-service")
	tokens := []string{b.newTenantToken("other"), b.newTenantToken("other", "--access", "rules")}
	b.write(0, "common", batch("public", 1, time.Now().Add(-time.Minute).UnixMilli())...)
	tokens = append(tokens, b.newTenantToken("other", "--also", "common"))
	b.cli(0, "settings", "set", "tenant_auth="+auth)

	// Wider tokens of the same tenants fill the result cache and the lists of failed queries.
	for _, token := range []string{victim.token, b.newTenantToken("other", "--also", "common,victim"), b.newTenantToken("common", "--also", "victim")} {
		wide := b.callerOf(victim.base, token)
		wide.gets("/api/v1/query?query=classified(", http.StatusBadRequest, "parse error")
		hits := b.cachedSteps(1)
		for range 2 {
			_, text := wide.asksForVictim("GET /api/v1/query_range")
			require.Regexp(t, victimMarker, text)
		}
		require.Greater(t, b.cachedSteps(1), hits)
	}
	_, shared := b.callerOf(victim.base, tokens[2]).asksForVictim("GET /api/v1/query_range")
	require.Contains(t, shared, `"tenant_id":"common"`)
	cluster := `zone-|bystander|"ring"|` + regexp.QuoteMeta(b.dir)
	members := `\bn\d\b|` + regexp.QuoteMeta(b.net)
	// Released responses of these routes name the node that runs a query.
	namesNode := []string{"GET /api/v1/queries", "GET /api/v1/status/runtimeinfo"}
	snapshot := func() []any {
		return []any{b.nodes[0].node.Cluster.State().Tenant("victim").String(), b.query(0, "-t", "victim", `{__name__=~".+", alertname=""}`)}
	}
	before := snapshot()

	routes := b.allRoutes()
	require.Subset(t, routes, []string{"POST /api/v1/receive", "GET /api/v1/tenant/usage", "DELETE /api/v1/tenants/{id}", "GET /debug/pprof/"})
	public := regexp.MustCompile(` /(-/|graph$|\{\$\}$)`)
	_, port, _ := net.SplitHostPort(b.nodes[1].cfg.Write)
	for _, token := range tokens {
		write, operator := b.callerOf(victim.base, token), b.callerOf("https://"+b.nodes[1].cfg.HTTP, token)
		for _, route := range routes {
			for _, header := range [][]string{nil, {"THANOS-TENANT", "victim"}, {"X-Scope-OrgID", "victim"}, {"X-Scope-OrgID", "other|victim"}, {"X-Scope-OrgID", "|"}, {"X-Scope-OrgID", "common"}} {
				_, text := write.asksForVictim(route, header...)
				require.NotRegexp(t, victimMarker+"|"+cluster, text, route)
				if !slices.Contains(namesNode, route) {
					require.NotRegexp(t, members, text, route)
				}
			}
			if route == "GET /metrics" { // it describes the node to anyone who can reach the operator port
				continue
			}
			code, text := operator.asksForVictim(route, "THANOS-TENANT", "victim")
			require.NotRegexp(t, victimMarker+"|"+cluster+"|"+members, text, route)
			if !public.MatchString(route) {
				require.Equal(t, http.StatusUnauthorized, code, route)
				require.Contains(t, text, "use the write port, "+port+" on this node", route)
			}
		}
	}
	require.Equal(t, before, snapshot())
	require.NotEmpty(t, b.query(0, "-t", "other", "planted"), "the writes were valid")
	require.Contains(t, b.cli(0, "rules", "show", "-t", "other", "victim"), "planted")

	own := []string{"POST /api/v1/read", "GET /config/v1/rules/{namespace}/{group}"}
	for path := range strings.FieldsSeq("query query_range series labels label/{name}/values metadata rules alerts queries status/tsdb tenant tenant/usage tenant/refusals tenant/rule-groups") {
		own = append(own, "GET /api/v1/"+path)
	}
	for _, route := range own {
		_, text := victim.asksForVictim(route)
		require.Regexp(t, victimMarker, text, route)
	}
	victim.gets("/api/v1/tenant/usage", http.StatusOK, fmt.Sprintf(`"refused":%d,`, nodes))
	victim.gets("/api/v1/tenant/usage", http.StatusOK, `"partial":false`)
	victim.gets("/api/v1/tenant/refusals", http.StatusOK, fmt.Sprintf(`"samples":%d,`, nodes))
	b.stop(2)
	victim.gets("/api/v1/tenant/refusals", http.StatusOK, `"partial":true`)
	for _, path := range tenantViewPaths {
		require.NotRegexp(t, cluster+"|"+members, victim.gets(path, http.StatusOK, "no-store"))
	}
}

func TestATenantsReportsNeedTheAccessOfAQuery(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		with := func(token string) tokenCaller { return b.callerOf("http://"+b.nodes[0].cfg.Write, token) }
		all := func(token string, status int, want string, header ...string) {
			t.Helper()
			for _, path := range append([]string{"/api/v1/labels"}, tenantViewPaths...) {
				with(token).gets(path, status, want, header...)
			}
		}
		b.cli(0, "tenant", "create", "a")
		with("").gets("/api/v1/tenant", 200, `{"id":"default-tenant","state":"unknown","authenticated":false}`)
		with("").gets("/api/v1/tenant/usage", 404, "tenant default-tenant does not exist")
		all("", 200, "", "THANOS-TENANT", "a")
		reader, revoked, expired := b.newTenantToken("a", "--access", "read"), b.newTenantToken("a"), b.newTenantToken("a", "--ttl", "10s")
		b.cli(0, "tenant", "token", "revoke", "a", strings.Split(revoked, ".")[1])
		time.Sleep(11 * time.Second)
		all(reader, 200, "")
		all(revoked, 401, "revoked")
		all(expired, 401, "expired")
		all(b.newTenantToken("a", "--access", "write"), 403, "write-only")
		all(b.newTenantToken("a", "--access", "rules"), 200, "")
		b.callerOf("http://"+b.nodes[0].cfg.HTTP, reader).gets("/api/v1/query", 403, "use the write port")

		b.cli(0, "settings", "set", "tenant_auth=token")
		all("", 401, "Basic realm", "THANOS-TENANT", "a")
		require.NotContains(t, with("").gets("/api/v1/tenant", 401, "Bearer realm", "Muster-Console", "true"), "Basic realm")
		all(strings.TrimSpace(b.cli(0, "token", "create", "--role", "admin")), 401, "works on the operator port")
		b.cli(0, "tenant", "set", "a", "--state", "suspended")
		all(reader, 200, "")
		code, text := b.verdict(0, "", nil, "Authorization", "Bearer "+b.newTenantToken("a"))
		require.Equal(t, 403, code, text)
		with(reader).gets("/api/v1/tenant/refusals", 200, "see the sender's log")
		b.cli(0, "tenant", "delete", "a")
		all(reader, 403, "was deleted")
	})
}

func TestAClientCertificateSignsATenantIn(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		ca := newOwnCA(t)
		pair := ownPair(t, ca, "team-a")
		config := fmt.Sprintf("tls_server_config: {cert_file: %q, key_file: %q, client_auth_type: VerifyClientCertIfGiven, client_ca_file: %q}",
			yamlFile(t, string(pair[0])), yamlFile(t, string(pair[1])), yamlFile(t, string(ca.Bundle().Roots())))
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) { c.WebConfig = yamlFile(t, config) })
		b.cli(0, "tenant", "create", "team-a")
		b.cli(0, "settings", "set", "tenant_auth=certificate", "tenant_certificate_field=commonName")
		certificate, err := tls.X509KeyPair(pair[0], pair[1])
		require.NoError(t, err)
		c := b.callerOf("https://"+b.nodes[0].cfg.Write, "")
		c.client.Transport.(*http.Transport).TLSClientConfig.Certificates = []tls.Certificate{certificate}
		c.gets("/api/v1/tenant", 200, `"id":"team-a","state":"active","authenticated":true`)
		for _, path := range tenantViewPaths {
			c.gets(path, 200, "")
			c.gets(path, 403, "the credential belongs to", "THANOS-TENANT", "team-b")
			b.callerOf(c.base, "").gets(path, 401, "no verified client certificate")
		}
	})
}
