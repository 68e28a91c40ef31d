package seriesretention

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// policyOf returns the policy of entries such as `up 30` and `30`, with keeps in days and a retention of five years.
func policyOf(t *testing.T, entries ...string) Policy {
	list := &clusterpb.SeriesRetention{}
	for _, text := range entries {
		entry := &clusterpb.SeriesRetentionRule{}
		match, days, hasMatch := strings.Cut(text, " ")
		var err error
		if hasMatch {
			entry.Match, err = ParseMatch(match)
			require.NoError(t, err)
		} else {
			days = text
		}
		_, err = fmt.Sscan(days, &entry.KeepMs)
		require.NoError(t, err)
		entry.KeepMs *= state.Day
		list.Rules = append(list.Rules, entry)
	}
	return NewPolicy(&clusterpb.Tenant{Spec: &clusterpb.TenantSpec{SeriesRetention: list}}, 5*365*state.Day)
}

func filesOf(rules ...string) []*clusterpb.RuleFile {
	return []*clusterpb.RuleFile{{Text: "groups: [{name: g, rules: [" + strings.Join(rules, ", ") + "]}]"}}
}

func TestACatchAllIsAnEntryThatIsShorterThanOthersAndNamesNoSeries(t *testing.T) {
	files := filesOf(`{record: "a:b", expr: sum(x)}`, `{record: plain, expr: sum(x)}`, `{alert: Down, expr: x}`)
	for want, lists := range map[bool][][]string{
		true: {
			{`{__name__=~".+:.+"} 900`, `30`},
			{`{env="dev"} 7`, `{__name__=~".+:.+"} 900`, `{__name__=~".+"} 30`},
			{`{__name__!~".+:.+"} 30`},
			{`{__name__=~"[^:]+"} 30`},
		},
		false: {
			{},
			{`30`},
			{`{__name__=~".+"} 30`},
			{`{env="dev"} 7`, `90`},
			{`{__name__=~".+:.+"} 900`},
			{`{__name__=~".+:.+"} 900`, `plain 30`, `30`},
			{`{__name__=~".+:.+"} 9000`, `8000`},
		},
	} {
		for _, list := range lists {
			p := policyOf(t, list...)
			text := strings.Join(p.CaughtWarnings(p.CaughtRules(files, nil)), "\n")
			require.Equal(t, want, text != "", list)
			require.Equal(t, want, strings.Contains(text, `: "plain";`), list)
		}
	}
}

func TestTheLabelsOfResultsFollowFromTheExpression(t *testing.T) {
	const kept, certain, possible = "{[] []}", "{[r] []}", "{[] [r]}"
	p := policyOf(t, `{team="pay"} 900`, `30`)
	for expr, want := range map[string]string{
		`sum by (job) (x{team="pay"})`: certain,
		`sum without (team) (x)`:       certain,
		`rate(x{team="web"}[5m])`:      certain,
		`vector(1)`:                    certain,
		`1`:                            certain,
		`x{team="pay"} / on (job) y`:   certain,
		`x{team="pay"} * on (job) group_left (team) sum(y)`: certain,
		`sum by (team) (rate(x{team="pay"}[5m]))`:           kept,
		`1 - topk(3, -(x{team="pay"})) * 2`:                 kept,
		`sum(x) * on (job) group_right y{team="pay"}`:       kept,
		`x{team="pay"} unless on (job) y`:                   kept,
		`sum by (team) (x)`:                                 possible,
		`x{team="pay"} or vector(0)`:                        possible,
		`label_replace(sum(x), "team", "pay", "", "")`:      possible,
		`count_values("team", sum(x))`:                      possible,
	} {
		require.Equal(t, want, fmt.Sprint(p.CaughtRules(filesOf("{record: r, expr: '"+expr+"'}"), nil)[1]), expr)
	}
	require.Equal(t, kept, fmt.Sprint(p.CaughtRules(filesOf("{record: r, expr: sum(x), labels: {team: pay}}"), nil)[1]))
	open := filesOf("{record: r, expr: x}")
	require.Equal(t, kept, fmt.Sprint(p.CaughtRules(open, SeriesCounts{{"r": 2}, {}})[1]))
	require.Equal(t, certain, fmt.Sprint(p.CaughtRules(open, SeriesCounts{{"r": 2}, {"r": 1}})[1]))
}

func TestAWarningNamesALimitedNumberOfRules(t *testing.T) {
	var rules []string
	for i := range maxNamedRules + 7 {
		rules = append(rules, fmt.Sprintf("{record: r%d, expr: x}", i))
	}
	p := policyOf(t, `slo 900`, `30`)
	caught := p.CaughtRules(filesOf(append(rules, rules...)...), nil)
	require.Len(t, caught[1].Certain, len(rules))
	require.Contains(t, p.CaughtWarnings(caught)[0], " and 7 more")
}

func TestARuleWhoseNewLabelsHaveAShorterEntryIsNamed(t *testing.T) {
	p := policyOf(t, `{tier="gold"} 900`, `{tier="silver"} 90`, `30`)
	gold, silver := filesOf("{record: r, expr: x, labels: {tier: gold}}"), filesOf("{record: r, expr: x, labels: {tier: silver}}")
	require.Contains(t, p.ChangedRuleWarnings(gold, silver)[0], `series_retention: "r";`)
	require.Empty(t, p.ChangedRuleWarnings(silver, gold))
	require.Empty(t, p.ChangedRuleWarnings(nil, silver))
}

func TestOnlyChangesOfLabelsThatCanShortenTheKeepWarn(t *testing.T) {
	type rule = clusterpb.RelabelRule
	with := func(l Labelling, rules ...*rule) Labelling {
		l.relabel = &clusterpb.RelabelRules{Rules: rules}
		return l
	}
	set := func(source, regex, target, value string) *rule {
		return &rule{Action: "replace", SourceLabels: []string{source}, Regex: &regex, TargetLabel: target, Replacement: &value}
	}
	var none Labelling
	splits, keeps := Labelling{tenant: "pay", splitLabel: "team"}, Labelling{tenant: "pay", splitLabel: "team", keepsSplit: true}
	toPay, toWeb, copied := set("ns", "shop", "team", "pay"), set("ns", "sh.*", "team", "web"), set("team", "(.*)", "squad", "$1")
	restored, mapped := set("ns", "(.*)", "team", "pay"), &rule{Action: "labelmap", Regex: new("k8s_(.+)")}
	byTeam, byName := policyOf(t, `{team="pay"} 900`, `30`), policyOf(t, `{__name__=~".+:.+"} 900`, `30`)
	const shorter = "from series_retention[0] (900d) to series_retention[1] (30d)"
	for name, c := range map[string]struct {
		policy  Policy
		was, is Labelling
		want    string
	}{
		"the split label is removed":        {byTeam, keeps, splits, shorter},
		"the split label is kept":           {byTeam, splits, keeps, ""},
		"a rule restores the split label":   {byTeam, with(keeps, restored), with(splits, restored), ""},
		"a rule copies the split label":     {policyOf(t, `{squad="pay"} 900`, `30`), with(keeps, copied), with(splits, copied), shorter},
		"splitting starts":                  {byTeam, none, splits, shorter},
		"the list has other labels":         {byName, keeps, splits, ""},
		"a gained label has a short entry":  {policyOf(t, `{team="pay"} 30`), splits, keeps, "from the tenant's retention (5y) to series_retention[0] (30d)"},
		"a lost label had a short entry":    {policyOf(t, `{team="pay"} 30`), keeps, splits, ""},
		"a rule sets the selected value":    {byTeam, none, with(none, toPay), ""},
		"that rule is removed":              {byTeam, with(none, toPay), none, shorter},
		"a rule sets another value":         {byTeam, none, with(none, toWeb), shorter},
		"rules swap places":                 {byTeam, with(none, toWeb, toPay), with(none, toPay, toWeb), shorter},
		"an unrelated rule is added":        {byTeam, with(none, toWeb), with(none, set("a", "b", "c", "d"), toWeb), ""},
		"labelkeep omits the label":         {byTeam, none, with(none, &rule{Action: "labelkeep", Regex: new("__name__|job")}), shorter},
		"labelmap may overwrite the label":  {byTeam, none, with(none, mapped), shorter},
		"labelmap leaves names alone":       {byName, none, with(none, mapped), ""},
		"a recorded metric is renamed":      {byName, none, with(none, set("__name__", "a:b", "__name__", "a_b")), shorter},
		"a raw metric is renamed":           {byName, none, with(none, set("__name__", "old", "__name__", "new")), ""},
		"ha removes the label":              {byTeam, none, Labelling{replicaLabel: "team"}, shorter},
		"ha removes another label":          {byTeam, none, Labelling{replicaLabel: "__replica__"}, ""},
		"an attribute is promoted no more":  {policyOf(t, `{k8s_team="pay"} 900`, `30`), Labelling{promoted: []string{"k8s.team"}}, none, shorter},
		"an attribute is promoted from now": {byTeam, none, Labelling{promoted: []string{"team"}}, ""},
		"scopes are promoted no more":       {policyOf(t, `{otel_scope_name="a"} 900`, `30`), Labelling{promotesScopes: true}, none, shorter},
	} {
		got := c.policy.MoveWarning(c.was, c.is)
		require.Contains(t, got, c.want, name)
		require.Equal(t, c.want == "", got == "", "%s: %s", name, got)
	}
}
