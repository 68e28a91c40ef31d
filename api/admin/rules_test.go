package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/rules"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/scripts/testkit"
)

const (
	oneRule  = "groups:\n- name: g\n  rules:\n  - record: r\n    expr: up\n"
	rulesOfA = "/tenants/a/rules"
)

// uploads returns a request that stores a text in each namespace.
func uploads(t *testing.T, text string, namespaces ...string) string {
	var r RulesRequest
	for _, name := range namespaces {
		r.Files = append(r.Files, RuleUpload{Namespace: name, Text: &text})
	}
	body, err := json.Marshal(r)
	require.NoError(t, err)
	return string(body)
}

// rules exercises the operations on rules.
func (d *document) rules(b *testNode) {
	const all, one = "/tenants/{id}/rules", "/tenants/{id}/rules/{namespace}"
	defer b.swap(b.swap(New(b.node, Config{RuleGroups: func(_ context.Context, tenant string) []rules.GroupSummary {
		return []rules.GroupSummary{{Tenant: tenant, Owner: "n1", Names: []string{"A"}, Late: true, LastEvaluation: time.Now(), Delay: "d", Error: "e", Warning: "w"}}
	}})))
	d.call(b, "PUT", "/tenants/{id}", "/tenants/r", `{"limits":{"rules":5},"rules":{"external_labels":{"a":"b"},"self_service":true}}`, 200)
	d.call(b, "POST", "/tenants/{id}/tokens", "/tenants/r/tokens", `{"access":"rules"}`, 200)
	d.call(b, "PUT", all, "/tenants/r/rules", uploads(d.t, oneRule, "x"), 200)
	d.call(b, "GET", all, "/tenants/r/rules", "", 200)
	d.call(b, "GET", one, "/tenants/r/rules/x", "", 200)
	require.Contains(d.t, d.call(b, "GET", "/rule-groups", "/rule-groups?tenant=r", "", 200).text, `"tenant":"r"`)
	d.call(b, "DELETE", one, "/tenants/r/rules/x", "", 200)
}

func TestRulesChangeLikeOtherObjects(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, body := newCluster(t), uploads(t, oneRule, "x")
		b.call("PUT", "/tenants/a", `{"state":"suspended"}`, 200)
		dry := b.call("PUT", rulesOfA+"?dry_run=true", body, 200).text
		require.Contains(t, dry, `[{"namespace":"x","change":"+","added":["g"]}]`)
		require.Contains(t, dry, "suspended")
		for _, invalid := range []string{`{}`, `{"files":[{"namespace":"x"}]}`, uploads(t, oneRule, "x", "x"), uploads(t, oneRule, "x", ""), uploads(t, "groups: 1", "x")} {
			b.refused("PUT", rulesOfA, invalid, 400, "files")
		}
		require.False(t, b.node.State().HasRules())

		once := []string{"If-None-Match", "*", requestHeader, strings.Repeat("ab", 16)}
		version := b.call("PUT", rulesOfA, body, 200, once...).header.Get("ETag")
		require.Contains(t, b.call("PUT", rulesOfA, body, 200, once...).text, `"unchanged":false`)
		require.Contains(t, b.call("PUT", rulesOfA, body, 200).text, `"unchanged":true`)
		require.Equal(t, version, b.call("DELETE", rulesOfA+"/x", "", 412, "If-Match", `"1"`).header.Get("ETag"))
		b.call("DELETE", rulesOfA+"/x", "", 200, "If-Match", version)

		for _, name := range []string{"My alerts", "/etc//rules/", "../x", "Größe 監視", "100%?#", "%2F"} {
			b.call("PUT", rulesOfA, uploads(t, oneRule, name), 200)
			path := rulesOfA + "/" + url.PathEscape(name)
			var f RuleFile
			b.call("GET", path, "", 200).as(&f)
			require.Equal(t, []string{name, oneRule}, []string{f.Namespace, f.Text})
			b.call("DELETE", path, "", 200)
			b.call("GET", path, "", 404)
		}
		for _, path := range []string{"/..", "/%2E%2E", "/x/../..", "/"} {
			require.Contains(t, b.call("DELETE", rulesOfA+path, "", 400).text, "invalid segment")
		}
	})
}

func TestTheLargestRulesPassThroughAFollower(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		leader, b := startNode(t, "n1"), startNode(t, "n2")
		var made CreatedCluster
		leader.call("POST", "/cluster/init", `{"name":"test","replication_factor":1,"slots":8,"join_tokens":1}`, 200).as(&made)
		b.call("POST", "/cluster/join", fmt.Sprintf(`{"token":%q,"address":%q}`, made.JoinTokens[0], leader.door.Addr()), 200)
		text := oneRule + strings.Repeat(" ", state.MaxRuleFileBytes-1024)
		tenants := map[string]string{"/tenants/a": "abcdefghijkl", "/tenants/b": "abcd"}
		for path, namespaces := range tenants {
			b.call("PUT", path, `{"limits":{"rules":0}}`, 200)
			r := ask(t, b.socket, "http://muster/api/v1"+path+"/rules", "PUT", uploads(t, text, strings.Split(namespaces, "")...))
			require.Equal(t, 200, r.code, r.text)
		}
		archive := b.call("GET", "/snapshot", "", 200).whole
		for path := range tenants {
			b.call("DELETE", path, "", 200)
		}
		r := ask(t, b.socket, "http://muster/api/v1/snapshot", "POST", archive)
		require.Equal(t, 200, r.code, r.text)
		require.Len(t, b.node.State().RuleFiles("a"), 12)
		require.Len(t, b.node.State().RuleFile("b", "d").GetText(), len(text))
	})
}

func TestAFileWithoutContentDeletesNoRules(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		prune := func(body string) string { return `{"prune":true,` + body[1:] }
		b.call("PUT", "/tenants/a", `{}`, 200)
		b.call("PUT", rulesOfA, uploads(t, oneRule, "x", "y"), 200)
		for _, blank := range []string{
			"", " \n", "\ufeff", "# comment\n", "---\n---\n", "null", "~", "{}", "groups:", "groups:\n-", "groups:\n- name: g\n  rules:\n", "namespace: x",
			"kind: PrometheusRule", "kind: PrometheusRule\nspec:\n  groups:", "kind: List\nitems: []",
		} {
			b.call("PUT", rulesOfA, uploads(t, blank, "placeholder"), 200)
			for _, body := range []string{uploads(t, blank, "x"), prune(uploads(t, blank, "new")), prune(uploads(t, blank, "placeholder"))} {
				require.Contains(t, b.call("PUT", rulesOfA, body, 400).text, "has no rules", blank)
			}
		}
		const beside = `{"prune":true,"files":[{"namespace":"x","text":%q},{"namespace":%q,"text":""}]}`
		b.call("PUT", rulesOfA, fmt.Sprintf(beside, oneRule, "new"), 400)
		b.call("PUT", rulesOfA, fmt.Sprintf(beside, oneRule, "placeholder"), 200)
		require.Nil(t, b.node.State().RuleFile("a", "y"))

		for _, empty := range []string{"groups: []", "groups: [{name: g, rules: []}]", "kind: PrometheusRule\nspec: {groups: []}"} {
			b.call("PUT", rulesOfA, uploads(t, oneRule, "x", "y"), 200)
			b.call("PUT", rulesOfA, prune(uploads(t, empty, "x")), 200)
			require.Len(t, b.node.State().RuleFiles("a"), 1)
		}
	})
}

func TestSettingsWithoutTenantDefaultsKeepMaxSampleWait(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		put := func(body string) time.Duration {
			b.call("PUT", "/settings", body, 200)
			return b.node.State().RuleOptions(nil).MaxSampleWait
		}
		require.Equal(t, 15*time.Minute, put(`{}`))
		require.Zero(t, put(`{"tenant_defaults":{"rules":{"max_sample_wait":"0s"}}}`))
		require.Zero(t, put(`{}`))
	})
}
