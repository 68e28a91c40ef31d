package rules

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// splitEffects returns a word for each warning about a rule of a tenant.
func splitEffects(t *testing.T, tenant *clusterpb.PutTenant, keep bool, rule string) string {
	t.Helper()
	settings := state.DefaultSettings()
	settings.SplitTenantLabel = "team"
	settings.KeepSplitLabel = keep
	c := statetest.New(t, time.Now, settings)
	c.Apply(tenant)
	file, err := Check(c.State(), tenant.GetId(), "r", []byte("groups: [{name: g, rules: ["+rule+"]}]"))
	require.NoError(t, err)
	all := strings.Join(SplitLabelWarnings(c.State(), tenant.GetId(), file), "\n")
	var found []string
	for _, word := range []string{"select none", "group", "templates", "routes"} {
		if strings.Contains(all, word) {
			found = append(found, word)
		}
	}
	return strings.Join(found, ", ")
}

func TestRulesThatDependOnTheRemovedSplitLabelGetAWarning(t *testing.T) {
	shop := &clusterpb.PutTenant{Id: "shop"}
	for rule, want := range map[string]string{
		`{record: r, expr: 'sum without (team) (m{teams="a", job="team"})'}`:                              "",
		`{record: r, expr: 'a / ignoring (team) b'}`:                                                      "",
		`{record: r, expr: 'rate(m{team="shop"}[5m])'}`:                                                   "select none",
		`{record: r, expr: 'max_over_time(sum(m{"team"=~".+"})[1h:])'}`:                                   "select none",
		`{record: r, expr: 'm{team!="shop"}'}`:                                                            "group",
		`{record: r, expr: 'sum by (team) (m)'}`:                                                          "group",
		`{record: r, expr: 'a / on (team) b'}`:                                                            "group",
		`{record: r, expr: 'a * ignoring (x) group_left (team) b'}`:                                       "group",
		`{record: r, expr: 'label_replace(m, "owner", "$1", "team", "(.*)")'}`:                            "group",
		`{alert: A, expr: up == 0}`:                                                                       "routes",
		`{alert: A, expr: up == 0, labels: {team: shop}, annotations: {s: '{{ $labels.teams }}'}}`:        "",
		`{alert: A, expr: up == 0, labels: {team: '{{ $labels.team }}'}}`:                                 "templates, routes",
		`{alert: A, expr: up == 0, labels: {team: shop}, annotations: {s: '{{ index .Labels "team" }}'}}`: "templates",
	} {
		require.Equal(t, want, splitEffects(t, shop, false, rule), rule)
		require.Empty(t, splitEffects(t, shop, true, rule), rule)
	}
}

func TestTenantsThatDoNotMissTheSplitLabelGetNoWarning(t *testing.T) {
	const alert = `{alert: A, expr: up == 0}`
	external := &clusterpb.TenantSpec{Rules: &clusterpb.RuleOptions{ExternalLabels: &clusterpb.ExternalLabels{Labels: []*clusterpb.ExternalLabel{{Name: "team", Value: "shop"}}}}}
	require.Empty(t, splitEffects(t, &clusterpb.PutTenant{Id: "shop", Spec: external}, false, alert))
	require.Empty(t, splitEffects(t, &clusterpb.PutTenant{Id: state.DefaultSettings().GetDefaultTenant()}, false, alert))
}
