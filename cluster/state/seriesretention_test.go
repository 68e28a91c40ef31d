package state

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

var (
	listLabels = []string{"__name__", "env", "team"}
	listValues = []string{"", "a", "b"}
)

func randomList(random *rand.Rand) *clusterpb.SeriesRetention {
	list := &clusterpb.SeriesRetention{}
	for range 1 + random.IntN(5) {
		match := &clusterpb.SeriesSelector{}
		for range 1 + random.IntN(2) {
			m := &clusterpb.SeriesMatcher{Type: clusterpb.SeriesMatcher_Type(random.IntN(4)), Name: listLabels[random.IntN(3)], Value: listValues[random.IntN(3)]}
			if m.Type >= clusterpb.SeriesMatcher_RE {
				m.Value = []string{"", "a", "a|b", ".*", ".+", "b?"}[random.IntN(6)]
			}
			match.Matchers = append(match.Matchers, m)
		}
		list.Rules = append(list.Rules, &clusterpb.SeriesRetentionRule{Match: match, KeepMs: int64(2+random.IntN(4)) * Day})
	}
	if random.IntN(2) == 0 {
		list.Rules[len(list.Rules)-1].Match = nil
	}
	return list
}

// allLabelSets returns each combination of listLabels and listValues. An empty value is an absent label.
func allLabelSets() (all []map[string]string) {
	for i := range 27 {
		all = append(all, map[string]string{listLabels[0]: listValues[i%3], listLabels[1]: listValues[i/3%3], listLabels[2]: listValues[i/9]})
	}
	return all
}

func selects(s *clusterpb.SeriesSelector, series map[string]string) bool {
	return !slices.ContainsFunc(s.GetMatchers(), func(m *clusterpb.SeriesMatcher) bool {
		return !labels.MustNewMatcher(labels.MatchType(m.GetType()), m.GetName(), m.GetValue()).Matches(series[m.GetName()])
	})
}

// firstKeep returns the keep of the first matching entry, or 0.
func firstKeep(list *clusterpb.SeriesRetention, series map[string]string) int64 {
	for _, r := range list.GetRules() {
		if selects(r.GetMatch(), series) {
			return r.GetKeepMs()
		}
	}
	return 0
}

func checkFirstMatch(t *testing.T, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 0))
	former, list := randomList(random), randomList(random)
	require.Nil(t, checkSeriesRetention("", list))
	require.False(t, shortens(list, list, 0), "%v", list)
	entries, warns := ExpiryEntries(list), shortens(former, list, 0)
	for _, series := range allLabelSets() {
		var keep int64
		for _, r := range entries {
			if slices.ContainsFunc(r.Selectors, func(s *clusterpb.SeriesSelector) bool { return selects(s, series) }) && ShorterRetention(r.KeepMs, keep) {
				keep = r.KeepMs
			}
		}
		if keep != firstKeep(list, series) || (ShorterRetention(keep, firstKeep(former, series)) && !warns) {
			t.Fatalf("seed %d: %v is kept for %d, and the change warns: %v\nformer: %v\nlist: %v", seed, series, keep, warns, former, list)
		}
	}
}

func TestStepsSelectTheFirstMatchAndEachShorterLifeWarns(t *testing.T) {
	for seed := range uint64(300) {
		checkFirstMatch(t, seed)
	}
}

func FuzzFirstMatch(f *testing.F) {
	f.Add(uint64(1))
	f.Fuzz(checkFirstMatch)
}

// keepEntry returns an entry for one job or, with "", for all other series.
func keepEntry(job string, days int64) *clusterpb.SeriesRetentionRule {
	entry := &clusterpb.SeriesRetentionRule{KeepMs: days * Day}
	if job != "" {
		entry.Match = &clusterpb.SeriesSelector{Matchers: []*clusterpb.SeriesMatcher{{Name: "job", Value: job}}}
	}
	return entry
}

func putList(entries ...*clusterpb.SeriesRetentionRule) *clusterpb.PutTenant {
	put := &clusterpb.PutTenant{Id: "a", Now: true, Spec: &clusterpb.TenantSpec{}}
	if len(entries) > 0 {
		put.Spec.SeriesRetention = &clusterpb.SeriesRetention{Rules: entries}
	}
	return put
}

func TestAnInvalidListNamesItsRule(t *testing.T) {
	h := deletingCluster(t)
	h.do(&clusterpb.RaiseVersion{Version: NewestVersion})
	h.refused(clusterpb.Refusal_INVALID, "series_retention[1]", putList(keepEntry("", 9), keepEntry("x", 3)))
	h.refused(clusterpb.Refusal_INVALID, "series_retention[1].keep", putList(keepEntry("x", 9), keepEntry("y", 1)))
	h.refused(clusterpb.Refusal_INVALID, "series_retention", putList(slices.Repeat([]*clusterpb.SeriesRetentionRule{keepEntry("x", 9)}, 11)...))
	var entries []*clusterpb.SeriesRetentionRule
	for _, job := range "abcdefg" {
		entry := keepEntry(string(job), 30)
		entry.Match.Matchers = append(entry.Match.Matchers, &clusterpb.SeriesMatcher{Name: string(job), Value: "1"})
		entries = append(entries, entry)
	}
	h.refused(clusterpb.Refusal_INVALID, "series_retention[7]", putList(append(entries, keepEntry("", 2))...))
	settings := copyOf(h.state.Settings())
	settings.TenantDefaults = putList(keepEntry("", 9)).GetSpec()
	h.refused(clusterpb.Refusal_INVALID, "tenant_defaults.series_retention", &clusterpb.PutSettings{Settings: settings})
}
