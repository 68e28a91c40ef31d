package rules_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func group(name any) string { return fmt.Sprintf("name: g%v\nrules:\n- record: r\n  expr: up\n", name) }

func TestTenantManagesItsRules(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		for _, prefix := range []string{"/config/v1/rules", "/prometheus/config/v1/rules", "/api/prom/rules", "/rules"} {
			namespace := prefix + "/my%20team%2Fx"
			require.Equal(t, "{}\n", b.get(prefix))
			b.expect(202, "a", "POST "+namespace, group(1)+"interval: 5m\n")
			b.expect(202, "a", "POST "+namespace, "\ufeff# comment\r\n---\r\n"+strings.ReplaceAll(group("/2"), "\n", "\r\n"))
			b.expect(202, "a", "POST "+namespace, group(1))
			b.expect(202, "a", "POST "+prefix+"/other", group(1))
			revision := b.State().Revision()
			require.Regexp(t, `^tenant a token \w+$`, b.State().Event(revision).GetActor())
			b.expect(202, "a", "POST "+namespace, group(1))
			require.Equal(t, revision, b.State().Revision(), "an unchanged group needs no Raft entry")

			const rules = "rules: [{record: r, expr: up}]"
			const both = "my team/x: [{name: g1, " + rules + "}, {name: g/2, " + rules + "}]\n"
			require.YAMLEq(t, group("/2"), b.get(namespace+"/g%2F2"))
			require.YAMLEq(t, both, b.get(namespace))
			require.YAMLEq(t, both+"other: [{name: g1, "+rules+"}]", b.get(prefix))

			b.expect(202, "a", "DELETE "+namespace+"/g1", "")
			b.expect(202, "a", "DELETE "+prefix+"/other", "")
			for _, method := range []string{"GET ", "DELETE "} {
				require.Contains(t, b.expect(404, "a", method+namespace+"/g1", ""), "group does not exist")
				require.Contains(t, b.expect(404, "a", method+prefix+"/other", ""), "no rule groups found")
			}
			b.expect(202, "a", "DELETE "+namespace+"/g%2F2", "")
			require.False(t, b.State().HasRules())
		}
	})
}

func TestTenantsTextsSurviveOtherChanges(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		texts := map[string]string{}
		for i, text := range []string{"\n a\nb", " a\nb\n\n", "\ta\nb", "null", "0o7", "", "a\r\nb", "\x1b é 🔥", "a\u2028b\n", "---\n...\n", "```\nx\n```", strings.Repeat("long  line ", 30)} {
			texts[fmt.Sprint("a", i)] = text
		}
		raw, err := json.Marshal(texts)
		require.NoError(t, err)
		b.expect(202, "a", "POST /rules/f", "name: g\nquery_offset: 0s\nrules:\n- alert: A\n  annotations: "+string(raw)+"\n  expr: |+\n    up\n\n     > 0\n\n")
		b.expect(202, "a", "POST /rules/f", group(2))
		var got rulefmt.RuleGroup
		require.NoError(t, yaml.Unmarshal([]byte(b.get("/rules/f/g")), &got))
		require.Equal(t, []rulefmt.Rule{{Alert: "A", Expr: "up\n\n > 0\n\n", Annotations: texts}}, got.Rules)
		require.NotNil(t, got.QueryOffset)
	})
}

func TestOnlyPermittedCallersManageRules(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		const buildInfo, feature = "GET /api/v1/status/buildinfo", `"features":{"ruler_config_api":"true"}`
		b.put("a", "f", twoRules)
		b.PutTenant("c")
		b.addToken("c", "c", clusterpb.TokenAccess_ACCESS_RULES)
		b.addToken("read", "a", clusterpb.TokenAccess_ACCESS_READ)
		b.addToken("write", "a", clusterpb.TokenAccess_ACCESS_WRITE)
		b.addToken("read-write", "a", clusterpb.TokenAccess_ACCESS_READ_WRITE)
		revision := b.State().Revision()
		for pattern := range b.api.TenantRoutes() {
			request := strings.NewReplacer("{namespace}", "f", "{group}", "g").Replace(pattern)
			for token, want := range map[string]string{"read": "--access rules", "read-write": "--access rules", "write": "write-only", "c": "rules.self_service", "": "does not exist"} {
				require.Contains(t, b.expect(403, token, request, group(1)), want)
			}
			b.expect(403, "b", request, group(1), "X-Scope-OrgID", "a")
			if strings.HasSuffix(request, "/rules") {
				require.Equal(t, "{}\n", b.expect(200, "b", request+"?tenant=a", ""))
			} else if !strings.HasPrefix(request, "POST") {
				b.expect(404, "b", request+"?tenant=a", "")
			}
		}
		b.expect(403, "a", "POST /rules/f", group(1), "Sec-Fetch-Site", "cross-site")
		require.Equal(t, revision, b.State().Revision())

		require.Contains(t, b.expect(200, "a", buildInfo, ""), feature)
		require.Contains(t, b.expect(200, "", buildInfo, "", "X-Scope-OrgID", "a"), feature)
		require.NotContains(t, b.get("/operator/api/v1/status/buildinfo?tenant=a"), "features")
		for _, token := range []string{"read", "read-write", "c"} {
			require.NotContains(t, b.expect(200, token, buildInfo, ""), "features")
		}
		b.expect(202, "", "POST /rules/f", group(1), "X-Scope-OrgID", "a")
		require.Equal(t, "tenant a", b.State().Event(b.State().Revision()).GetActor())
		b.Apply(&clusterpb.PutTenant{Id: "a", Spec: selfService(), State: clusterpb.TenantState_TENANT_SUSPENDED})
		require.Contains(t, b.expect(403, "a", "DELETE /rules/f", ""), "suspended")
	})
}

func TestRefusedGroupChangesNothing(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		spec := selfService()
		spec.Limits = &clusterpb.Limits{Rules: new(int64(2))}
		b.Apply(&clusterpb.PutTenant{Id: "a", Spec: spec})
		b.put("a", "f", twoRules)
		before := b.State().RuleFiles("a")
		for _, c := range [][2]string{
			{"", "invalid rule group"},
			{"name: g", "at least one rule"},
			{twoRules, "groups"},
			{group(1) + "---\n" + group(2), "invalid rule group"},
			{group(1) + "source_tenants: [b]", "line 5.*source_tenants"},
			{group(1) + "- {record: bad, expr: 'sum('}", "line 5.*bad.*invalid expression"},
			{group(1) + "- {alert: A, expr: up, labels: {l: '{{ range 1000000000 }}x{{ end }}'}}", "range"},
			{group(1), "limits.rules"},
		} {
			assert.Regexp(t, c[1], b.expect(400, "a", "POST /rules/f", c[0]))
		}
		b.expect(400, "a", "POST /rules/%1B", group(""))
		b.expect(413, "a", "POST /rules/f", group("")+strings.Repeat("#", state.MaxRuleFileBytes))
		b.noLeader = true
		b.expect(503, "a", "POST /rules/f", group(""))
		b.get("/rules/f/g")
		require.Equal(t, before, b.State().RuleFiles("a"))
	})
}

func TestConcurrentChangesOfANamespaceAreAllKept(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		var senders sync.WaitGroup
		for node := range 3 {
			b.start(nil)
			mux := b.mux
			for i := range 10 {
				senders.Go(func() { assert.Equal(t, 202, b.send(mux, "a", "POST /rules/f", group(10*node+i)).Code) })
			}
		}
		senders.Wait()
		require.Len(t, b.Definitions(b.State(), "a"), 30)
	})
}

func TestChangesWaitForTheRateLimit(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		began := time.Now() // the clock is virtual
		for i := range 300 {
			b.expect(202, "a", fmt.Sprint("POST /rules/f", i/5), group(i))
		}
		require.InDelta(t, 35, time.Since(began).Seconds(), 5)
		require.Len(t, b.Definitions(b.State(), "a"), 300)

		const flood = 1100
		codes := make(chan int, flood)
		began = time.Now()
		for range flood {
			go func() { codes <- b.send(b.mux, "a", "POST /rules/f", group(1)).Code }()
		}
		require.Equal(t, http.StatusTooManyRequests, <-codes)
		b.expect(202, "b", "POST /rules/f", group(1))
		b.get("/rules/f0")
		require.Less(t, time.Since(began), time.Second, "the queue is bounded, and delays neither reads nor other tenants")
		counts := map[int]int{}
		for range flood - 1 {
			counts[<-codes]++
		}
		require.InDelta(t, 450, counts[http.StatusAccepted], 5)
		b.expect(202, "a", "POST /rules/f", group(2))
	})
}

func TestEvaluationDelayIsStoredAsQueryOffset(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		for fields, want := range map[string]string{"evaluation_delay: 2m": "2m", "query_offset: 1m\nevaluation_delay: 2m": "1m"} {
			b.expect(202, "a", "POST /rules/f", group(1)+fields)
			require.YAMLEq(t, group(1)+"query_offset: "+want, b.get("/rules/f/g1"))
			require.NotContains(t, b.State().RuleFile("a", "f").GetText(), "evaluation_delay")
		}
		require.Contains(t, b.expect(400, "a", "POST /rules/f", group(1)+"evaluation_delay: soon"), "want a duration")
	})
}

func TestAGroupWithoutContentReplacesNoRules(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.expect(202, "a", "POST /rules/f", group(1))
		for _, blank := range []string{"", "# comment", "null", "name: g1", "name: g1\nrules:\n-"} {
			b.expect(400, "a", "POST /rules/f", blank)
		}
		require.YAMLEq(t, group(1), b.get("/rules/f/g1"))
	})
}
