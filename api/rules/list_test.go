package rules_test

import (
	"encoding/json"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/rules"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/budget"
)

const twoRules = `groups:
- name: g
  limit: 7
  labels: {team: x}
  rules:
  - {record: r, expr: sum(up)by(job)}
  - {alert: A, expr: up==0, for: 5m, labels: {severity: page}, annotations: {text: "is {{ $value }}"}}
`

// list returns the names of the rules in a response as FILE:GROUP:RULE, and the token of the next page.
func (b *bed) list(path string) (names, token string) {
	var response struct{ Data rules.Listing }
	require.NoError(b.t, json.Unmarshal([]byte(b.get(path)), &response))
	var all []string
	for _, g := range response.Data.Groups {
		require.NotEmpty(b.t, g.Rules)
		for _, r := range g.Rules {
			all = append(all, g.File+":"+g.Name+":"+r.Name)
		}
	}
	return strings.Join(all, " "), response.Data.NextToken
}

func TestRulesAndAlertsHavePrometheusFormatWithoutALeader(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.put("a", "f", twoRules)
		b.evaluate("a", 1, math.NaN())
		b.noLeader = true
		const at = `"2020-01-02T03:04:05Z"`
		const alerts = `"alerts":[{"labels":{"alertname":"A","severity":"page","team":"x","tenant_id":"0"},"annotations":{"text":"is NaN"},
			"state":"pending","activeAt":` + at + `,"value":"NaN"}]`
		require.JSONEq(t, `{"status":"success","data":{"groups":[{"name":"g","file":"f","interval":60,"limit":7,"evaluationTime":1,"lastEvaluation":`+at+`,"rules":[
			{"type":"recording","name":"r","query":"sum by (job) (up)","labels":{"team":"x"},"health":"ok","evaluationTime":0,"lastEvaluation":`+at+`},
			{"type":"alerting","name":"A","query":"up == 0","labels":{"severity":"page","team":"x"},"health":"ok","evaluationTime":0,"lastEvaluation":`+at+`,
			"state":"pending","duration":300,"keepFiringFor":0,"annotations":{"text":"is {{ $value }}"},`+alerts+`}]}]}}`, b.get("/api/v1/rules"))
		require.JSONEq(t, `{"status":"success","data":{`+alerts+`}}`, b.get("/api/v1/alerts"))
		require.Contains(t, b.get("/api/v1/rules?exclude_alerts=true"), `"alerts":null`)
		require.Equal(t, b.get("/api/v1/rules"), b.get("/operator/api/v1/rules?tenant=a"))
		require.Regexp(t, `"exported_tenant_id":"0".*"tenant_id":"a"`, b.get("/operator/api/v1/alerts"))
		require.Contains(t, b.expect(200, "b", "GET /api/v1/rules?tenant=a", ""), `{"groups":[]}`)
		require.Contains(t, b.expect(200, "b", "GET /api/v1/alerts?tenant=a", ""), `{"alerts":[]}`)
		want := rules.GroupSummary{Tenant: "a", Namespace: "f", Group: "g", Owner: "n2", Rules: 2, IntervalSeconds: 60, LastEvaluation: evaluatedAt, Pending: 1}
		want.Names = []string{"A", "r"}
		require.Equal(t, []rules.GroupSummary{want}, b.api.Summaries(t.Context(), ""))
	})
}

func TestRulesAreFilteredAndPaged(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.put("a", "e", "groups: [{name: h, rules: [{record: s, expr: up}]}]")
		b.put("a", "f", twoRules)
		b.put("b", "f", twoRules)
		for query, want := range map[string]string{
			"state=firing&matcher=x&file=":                 "e:h:s f:g:r f:g:A",
			"type=ALERT&group_limit=1":                     "f:g:A",
			"type=record":                                  "e:h:s f:g:r",
			"file[]=e":                                     "e:h:s",
			"file=e&rule_group[]=g":                        "",
			"rule_group=g":                                 "f:g:r f:g:A",
			"rule_name[]=s&rule_name=A":                    "e:h:s f:g:A",
			`match[]={team="x",severity=""}`:               "f:g:r",
			`match[]={severity=~"p.*"}&match[]={team="y"}`: "f:g:A",
		} {
			names, token := b.list("/api/v1/rules?" + query)
			require.Equal(t, want, names, query)
			require.Empty(t, token, query)
		}
		names, token := b.list("/operator/api/v1/rules?group_limit=2")
		require.Equal(t, "a/e:h:s a/f:g:r a/f:g:A", names)
		names, token = b.list("/operator/api/v1/rules?group_limit=2&group_next_token=" + token)
		require.Equal(t, "b/f:g:r b/f:g:A", names)
		require.Empty(t, token)
		for _, query := range []string{"type=x", "exclude_alerts=x", "group_limit=0", "group_limit=x", "group_next_token=x", "group_next_token=x&group_limit=1", "match[]={", `match[]={a=""}`} {
			name, _, _ := strings.Cut(query, "=")
			require.Contains(t, b.expect(400, "a", "GET /api/v1/rules?"+query, ""), name)
		}
	})
}

func TestRulesWithoutAStateAreUnknown(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(*bed)
		want  string
	}{
		"silent owner":      {func(b *bed) { b.ownerSilent = true }, "n2 did not respond"},
		"older owner":       {func(b *bed) { b.failedReport = "rule-groups" }, "n2 did not respond"},
		"failure in a page": {func(b *bed) { b.failedReport = "rule-alerts" }, "n2 did not respond"},
		"takeover":          {func(b *bed) { clear(b.statuses) }, "has not loaded"},
		"replaced rule":     {func(b *bed) { b.put("a", "f", strings.Replace(twoRules, "page", "mail", 1)) }, "has not loaded"},
		"suspended":         {func(b *bed) { b.Apply(&clusterpb.PutTenant{Id: "a", State: clusterpb.TenantState_TENANT_SUSPENDED}) }, "suspended"},
	} {
		t.Run(name, func(t *testing.T) {
			withBed(t, func(t *testing.T, b *bed) {
				b.put("a", "f", twoRules)
				b.evaluate("a", 1, 1)
				c.fault(b)
				require.Regexp(t, `"health":"unknown","lastError":"[^"]*`+c.want, b.get("/api/v1/rules?type=alert"))
				require.Regexp(t, `"alerts":\[\]},"warnings":.*`+c.want, b.get("/api/v1/alerts"))
			})
		})
	}
}

func idleProcess() (uint64, int64) { return 1, 0 }

func TestThousandsOfAlertsArriveInBoundedPages(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.put("a", "f", "groups: [{name: g, labels: {l: "+strings.Repeat("x", 1000)+"}, rules: [{alert: A, expr: up}, {alert: B, expr: up}]}]")
		b.evaluate("a", 2000, math.Inf(1))
		b.start(budget.NewMemory(256<<20, idleProcess))
		var response struct {
			Data struct{ Alerts []json.RawMessage }
		}
		require.NoError(t, json.Unmarshal([]byte(b.get("/api/v1/alerts")), &response))
		distinct := map[string]bool{}
		for _, alert := range response.Data.Alerts {
			distinct[string(alert)] = true
		}
		require.Equal(t, []int{4000, 4000}, []int{len(response.Data.Alerts), len(distinct)})
		require.Less(t, b.largestReport.Load(), int64(1_100_000))

		memory := budget.NewMemory(16<<20, idleProcess)
		b.start(memory)
		require.Contains(t, b.expect(422, "a", "GET /api/v1/alerts", ""), "exclude_alerts")
		require.Contains(t, b.get("/api/v1/rules?exclude_alerts=true"), `"state":"firing"`)
		used, _ := memory.Used()
		require.Zero(t, used)
	})
}

func TestThousandsOfGroupsArriveInBoundedPages(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		text := []byte("groups:\n")
		for i := range 2000 {
			text = fmt.Appendf(text, "- {name: g%d, rules: [{record: r, expr: up}]}\n", i)
		}
		b.put("a", "f", string(text))
		b.evaluate("a", 0, 0)
		long := strings.Repeat("x", 5000)
		for key, s := range b.statuses {
			s.Delay, s.Error, s.Warning = key.Group, long, long
			b.statuses[key] = s
		}
		all := b.api.Summaries(t.Context(), "a")
		require.Len(t, all, 2000)
		for _, s := range all {
			require.Equal(t, s.Group, s.Delay)
		}
		require.Less(t, b.largestReport.Load(), int64(1_100_000))
	})
}
