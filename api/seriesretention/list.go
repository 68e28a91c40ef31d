// Package seriesretention parses the selectors of a tenant's series_retention, and finds the entries that apply to a series
// or to the selectors of a recording or alerting rule. It also predicts which changes move series to a shorter entry, or
// entry, of the list. Package state turns the list into deletions.
package seriesretention

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/api/querylimit"
	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// ParseMatch parses the selector of an entry. The result has the metric name first, so that its text is canonical.
func ParseMatch(text string) (*clusterpb.SeriesSelector, error) {
	const advice = "omit match to select all other series"
	if strings.TrimSpace(text) == "" {
		return nil, errors.New("the selector is empty: " + advice)
	}
	if err := querylimit.AddExpressions(new(budget.Patterns), text); err != nil {
		return nil, fmt.Errorf("the selector is too expensive: %s", strings.TrimPrefix(err.Error(), budget.ErrMemory.Error()+": "))
	}
	ms, err := parser.NewParser(parser.Options{}).ParseMetricSelector(text)
	if err != nil {
		return nil, fmt.Errorf(`invalid selector %#q: want one such as '{env="dev"}': %w`, state.Truncate(text, 100), err)
	}
	if len(ms) == 0 {
		return nil, errors.New("the selector has no matcher: " + advice)
	}
	var names, others []*clusterpb.SeriesMatcher
	for _, m := range ms {
		one := &clusterpb.SeriesMatcher{Type: clusterpb.SeriesMatcher_Type(m.Type), Name: m.Name, Value: m.Value}
		switch {
		case m.Name == "" || !utf8.ValidString(m.Name) || !utf8.ValidString(m.Value):
			return nil, errors.New("label names and values must be UTF-8, and names must not be empty")
		case m.Name == model.MetricNameLabel:
			names = append(names, one)
		default:
			others = append(others, one)
		}
	}
	return &clusterpb.SeriesSelector{Matchers: append(names, others...)}, nil
}

// Entry is a compiled entry of series_retention. A catch-all has no matchers.
type Entry struct {
	Matchers []*labels.Matcher
	Keep     time.Duration
}

// List is a compiled series_retention.
type List []Entry

// Compile compiles a tenant's list. A pattern that this release cannot compile matches nothing.
func Compile(t *clusterpb.Tenant) (list List) {
	for _, r := range t.GetSpec().GetSeriesRetention().GetRules() {
		entry := Entry{Keep: time.Duration(r.GetKeepMs()) * time.Millisecond}
		for _, m := range r.GetMatch().GetMatchers() {
			one, err := labels.NewMatcher(labels.MatchType(m.GetType()), m.GetName(), m.GetValue())
			if err != nil {
				one = labels.MustNewMatcher(labels.MatchNotRegexp, m.GetName(), ".*")
			}
			entry.Matchers = append(entry.Matchers, one)
		}
		list = append(list, entry)
	}
	return list
}

// FirstMatch returns the index of the entry that applies to a series, or -1.
func (l List) FirstMatch(ls labels.Labels) int {
	return slices.IndexFunc(l, func(r Entry) bool {
		return !slices.ContainsFunc(r.Matchers, func(m *labels.Matcher) bool { return !m.Matches(ls.Get(m.Name)) })
	})
}

// Overlap reports whether an entry's matchers may match some series of a selector, and whether they are known to match all.
func Overlap(selector, entry []*labels.Matcher) (some, all bool) {
	all = true
	for _, m := range entry {
		implied := m.Type == labels.MatchRegexp && m.Value == ".*"
		for _, own := range selector {
			if own.Name != m.Name {
				continue
			}
			if (own.Type == labels.MatchEqual && !m.Matches(own.Value)) || (m.Type == labels.MatchEqual && !own.Matches(m.Value)) {
				return false, false
			}
			if own.Value == m.Value && own.Type == m.Type^1 { // the negation
				return false, false
			}
			implied = implied || own.Type == labels.MatchEqual || (own.Type == m.Type && own.Value == m.Value)
		}
		all = all && implied
	}
	return true, all
}

// shortest returns the index of the entry with the shortest keep that may apply to a series of a selector, or -1.
func (l List) shortest(selector []*labels.Matcher) int {
	found := -1
	for i, r := range l {
		some, all := Overlap(selector, r.Matchers)
		if some && (found < 0 || r.Keep < l[found].Keep) {
			found = i
		}
		if all {
			break
		}
	}
	return found
}

// ReachWarnings names the recording and alerting rules in the files that may read further back than their series are kept.
func (l List) ReachWarnings(files []*clusterpb.RuleFile) (warnings []string) {
	if len(l) == 0 {
		return nil
	}
	names := make([][]string, len(l))
	for _, file := range files {
		groups, _ := rulefile.Decode(file.GetText()) // the file has been checked
		for _, g := range groups {
			for _, r := range g.Rules {
				for _, read := range ruler.ReadsOf(r.Expr) {
					if i := l.shortest(read.Matchers); i >= 0 && read.Reach > l[i].Keep {
						names[i] = append(names[i], state.Quote(cmp.Or(r.Alert, r.Record)))
					}
				}
			}
		}
	}
	for i, readers := range names {
		if len(readers) > 0 {
			slices.Sort(readers)
			warnings = append(warnings, fmt.Sprintf("%s keeps its series for %s, but these rules read further back, and would miss the expired samples of any such series: %s; raise its keep, or read a recorded series",
				state.RetentionEntryField(i), model.Duration(l[i].Keep), state.ShortList(slices.Compact(readers))))
		}
	}
	return warnings
}
