package prom

import (
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
)

// matchEverything matches all series. It is used for selects whose only matchers are on the tenant
// label, which the stores do not contain.
var matchEverything = labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")

// withoutAnyName removes matchers that only require a non-empty metric name. Clients send such a
// matcher to select all series, and every stored series has a name. Listing labels is much faster
// without matchers.
func withoutAnyName(ms []*labels.Matcher) []*labels.Matcher {
	return slices.DeleteFunc(slices.Clone(ms), func(m *labels.Matcher) bool {
		return m.Name == model.MetricNameLabel && (m.Type == labels.MatchRegexp && m.Value == ".+" || m.Type == labels.MatchNotEqual && m.Value == "")
	})
}

// splitTenant separates the matchers on the tenant label, which select tenants, from the matchers
// that select series.
func splitTenant(ms []*labels.Matcher, label string) (inner, tenant []*labels.Matcher) {
	for _, m := range ms {
		if m.Name == label {
			tenant = append(tenant, m)
		} else {
			inner = append(inner, m)
		}
	}
	return inner, tenant
}

func matchesAll(ms []*labels.Matcher, value string) bool {
	return !slices.ContainsFunc(ms, func(m *labels.Matcher) bool { return !m.Matches(value) })
}
