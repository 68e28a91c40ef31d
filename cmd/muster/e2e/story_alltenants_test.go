package e2e

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"
)

// valuesOf returns the result of an instant query by series.
func (c tokenCaller) valuesOf(expr string) map[string]float64 {
	c.t.Helper()
	var response struct{ Data struct{ Result model.Vector } }
	text := c.gets("/api/v1/query?query="+url.QueryEscape(expr), 200, "")
	require.NoError(c.t, json.Unmarshal([]byte(text[strings.Index(text, `{"`):]), &response), text)
	values := map[string]float64{}
	for _, s := range response.Data.Result {
		values[s.Metric.String()] = float64(s.Value)
	}
	return values
}

// scrapeTeams writes the metric m of some teams every ten seconds.
func (b *bed) scrapeTeams(token string, length time.Duration, teams ...string) {
	b.t.Helper()
	for range length / (10 * time.Second) {
		b.writesTeams(token, "", 204, teams...)
		time.Sleep(9 * time.Second)
	}
}

func TestATokenForAllTenantsCoversFutureAndRecreatedTenants(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 3)
		writer := b.newTenantToken("shared", "--also", "*", "--access", "write", "--name", "prometheus")
		reader := b.tenantCaller(b.newTenantToken("a", "--also", "*", "--access", "read"))
		b.writesTeams(writer, "", 204, "", "a")
		require.Contains(t, b.writesTeams(writer, "", 403, "later"), "that tenant does not exist")
		b.noTenant(0, "later")
		end := time.Now().Unix() + 120
		path := fmt.Sprintf("/api/v1/query_range?query=m&start=%d&end=%d&step=60", end-3*3600, end)
		series := func() int {
			time.Sleep(time.Second) // the last replica's write would invalidate the cache
			reader.gets(path, 200, "")
			return strings.Count(reader.gets(path, 200, ""), `"tenant_id"`)
		}
		require.Equal(t, 2, series())
		require.Positive(t, b.cachedSteps(0)+b.cachedSteps(1)+b.cachedSteps(2))

		b.cli(0, "tenant", "create", "later")
		b.writesTeams(writer, "", 204, "later")
		require.Equal(t, 3, series())
		b.cli(0, "tenant", "delete", "later")
		require.Equal(t, 2, series())
		b.cli(0, "tenant", "create", "later")
		require.Equal(t, 2, series())
		b.writesTeams(writer, "", 204, "later")
		require.Equal(t, 3, series())
		reader.gets("/api/v1/tenant", 200, `"tenants":["a","b","c","later","shared"]`)
		reader.gets(path, 200, `"tenant_id":"later"`, "X-Scope-OrgID", "later")
		reader.gets(path, 403, "", "X-Scope-OrgID", "*")

		require.Equal(t, 1, strings.Count(b.cli(0, "tenant", "token", "list", "shared"), "write-only, also for * "))
		require.Contains(t, b.cli(0, "tenant", "token", "list", "later"), "write-only, also for * ")
		rotated := strings.TrimSpace(b.cli(0, "tenant", "token", "rotate", "shared", "prometheus"))
		b.cli(0, "tenant", "create", "last")
		b.writesTeams(rotated, "", 204, "last")
		require.Contains(t, b.messagesOf(4, "tenant", "delete", "shared"), "also writes for *")
		b.messagesOf(2, "tenant", "token", "create", "a", "--also", "*", "--access", "rules")
	})
}

const rulesOfAllTeams = `groups:
- name: all
  interval: 10s
  query_offset: 5s
  rules:
  - {record: total, expr: 'sum by (tenant_id) (m)'}
  - {record: chained, expr: '2 * total'}
  - {alert: Present, expr: 'max_over_time(m[30s]) > 0', for: 20s}
  - {record: firing, expr: 'count by (tenant_id) (ALERTS{alertstate="firing"})'}
`

func TestRulesEqualTheQueryOfATokenForTheSameTenants(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 3)
		b.cli(0, "tenant", "create", "ops", "--rules-also", "*")
		writer := b.newTenantToken("shared", "--also", "*")
		ownToken := b.newTenantToken("ops")
		b.cli(0, "rules", "apply", "--tenant", "a", b.save("a.yml", `groups: [{name: g, interval: 10s, rules: [{record: total, expr: vector(100)}]}]`))
		b.cli(0, "rules", "apply", "--tenant", "ops", b.save("all.yml", rulesOfAllTeams))
		own := b.callerOf("http://"+b.nodes[2].cfg.Write, ownToken)
		requireEqual := func(also string, teams int) {
			t.Helper()
			want := b.callerOf(own.base, b.newTenantToken("ops", "--also", also, "--access", "read")).valuesOf("sum by (tenant_id) (m)")
			require.Len(t, want, teams)
			for _, expr := range []string{"total + 0", "chained / 2", "firing + 0"} {
				require.Equal(t, want, own.valuesOf(expr), expr)
			}
		}
		b.scrapeTeams(writer, 2*time.Minute, "", "a", "b")
		requireEqual("*", 3)
		require.Empty(t, own.valuesOf("m"), "the owner's tokens gain no access")
		_, metrics := b.metricReport(0, "b")
		require.NotEmpty(t, metrics["m"].LastQuery)

		b.cli(0, "tenant", "create", "later")
		b.scrapeTeams(writer, 2*time.Minute, "", "a", "b", "later")
		requireEqual("*", 4)

		time.Sleep(2 * time.Minute) // the shared sender is late
		require.Len(t, own.valuesOf(`ALERTS{alertstate="firing"}`), 4)
		b.scrapeTeams(writer, 3*time.Minute, "", "a", "b", "later")

		began := own.valuesOf("ALERTS_FOR_STATE")
		for i := range 2 { // the last node takes the writes
			b.stop(i)
			b.scrapeTeams(writer, 2*time.Minute, "", "a", "b", "later")
			b.start(i)
			b.scrapeTeams(writer, time.Minute, "", "a", "b", "later")
		}
		requireEqual("*", 4)
		require.Equal(t, began, own.valuesOf("ALERTS_FOR_STATE"))

		require.Empty(t, b.warnings("tenant", "set", "ops", "--rules-also", "b,a"))
		b.scrapeTeams(writer, time.Minute, "", "a", "b", "later")
		requireEqual("a,b", 2)
	})
}

func TestChangesOfRulesAlsoWarnOfTheirEffects(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.cli(0, "tenant", "create", "ops")
		file := b.save("all.yml", `groups: [{name: g, rules: [{record: r, expr: 'm{tenant_id="a"}'}]}]`)
		require.Contains(t, b.warnings("rules", "apply", "--tenant", "ops", file), "--rules-also")
		got := b.warnings("tenant", "set", "ops", "--rules-also", "later,a")
		require.Contains(t, got, "skip until they are created: later")
		require.Contains(t, got, "will also read a, later")
		require.Contains(t, b.warnings("tenant", "create", "later"), "the rules of ops can read it")
		require.Empty(t, b.warnings("rules", "apply", "--tenant", "ops", file))
		version := b.shownFields("tenant", "show", "ops")["version"]
		require.NotContains(t, b.cli(0, "tenant", "apply", "-f", yamlFile(t, "{id: ops, rules: {also: [later, a, a]}}")), "rules.also")
		require.Equal(t, version, b.shownFields("tenant", "show", "ops")["version"])

		require.Contains(t, b.warnings("settings", "set", "tenant_defaults.rules.self_service=true"), "tenant ops: with rules.self_service")
		require.Contains(t, b.warnings("tenant", "set", "ops", "--self-service"), "can copy the series")
		require.Contains(t, b.messagesOf(2, "settings", "set", "tenant_defaults.rules.also=a"), "set it in each tenant")
		require.Contains(t, b.messagesOf(1, "rules", "backfill", "--tenant", "ops", "--start", "now-1d"), "has rules.also")
		b.cli(0, "tenant", "set", "ops", "--rules-also", "")
		require.NotContains(t, b.shownFields("tenant", "show", "ops"), "rules.also")
	})
}
