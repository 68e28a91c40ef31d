package prom

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func (b *testCluster) setRulesAlso(tenant string, ids ...string) {
	b.Apply(&clusterpb.PutTenant{Id: tenant, Spec: &clusterpb.TenantSpec{
		Rules: &clusterpb.RuleOptions{Also: ids}, Query: &clusterpb.QueryOptions{ExperimentalFunctions: new(true)},
	}})
}

func TestARuleReadsItsOwnResultsOnlyInItsTenant(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		team, ops := b.AddTenant("a"), b.AddTenant("ops")
		b.setRulesAlso("ops", "*")
		b.write(team, labels.FromStrings("__name__", "m"), sample{ms(0), 1})
		b.write(team, labels.FromStrings("__name__", "result"), sample{ms(0), 2})
		b.write(ops, labels.FromStrings("__name__", "result", "tenant_id", "a"), sample{ms(0), 3})
		unwritten := ruler.Unwritten{{promql.Sample{Metric: labels.FromStrings("__name__", "result", "tenant_id", "b"), T: ms(0), F: 4}}}
		r := RuleReads{API: b.members[0].api}.WithAlso(func(name string) bool { return name == "result" })
		for query, want := range map[string]map[string]float64{
			`sum by (tenant_id) (result)`:                  {`{tenant_id="a"}`: 3, `{tenant_id="b"}`: 4},
			`result + m`:                                   {`{tenant_id="a"}`: 4},
			`sum by (tenant_id) ({__name__=~"res.*"})`:     {`{tenant_id="a"}`: 2, `{tenant_id="ops"}`: 3},
			`sum by (tenant_id) (limitk(1, m))`:            {`{tenant_id="a"}`: 1},
			`sum(count_over_time(m{tenant_id="ops"}[1h]))`: {},
		} {
			result, _, err := r.Instant(t.Context(), "ops", query, base, unwritten)
			require.NoError(t, err, query)
			got := map[string]float64{}
			for _, s := range result {
				got[s.Metric.String()] = s.F
			}
			require.Equal(t, want, got, query)
		}
	})
}

func TestAnUnreadableTenantFailsOnlyTheRulesThatSelectIt(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		b.Apply(&clusterpb.PutRing{Name: "single", Tenants: []string{"frail"}, ReplicationFactor: 1, Slots: 16})
		b.AddTenant("frail")
		b.AddTenant("ops")
		load(b, b.AddTenant("a"))
		b.setRulesAlso("ops", "a", "frail", "missing")
		b.members[2].Stop()
		r := RuleReads{API: b.members[0].api}.WithAlso(func(string) bool { return false })
		require.NoError(t, r.CheckRecent(t.Context(), "ops", base))

		_, _, err := r.Instant(t.Context(), "ops", "m", base, nil)
		require.Error(t, err)
		require.NotErrorIs(t, err, ruler.ErrUnavailable, "the group's other rules would wait")
		result, _, err := r.Instant(t.Context(), "ops", `m{tenant_id="a"}`, base, nil)
		require.NoError(t, err)
		require.Len(t, result, 40)
	})
}
