package store

import (
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/proto/storepb"
)

var matchTypes = map[storepb.LabelMatcher_Type]labels.MatchType{
	storepb.LabelMatcher_EQ:  labels.MatchEqual,
	storepb.LabelMatcher_NEQ: labels.MatchNotEqual,
	storepb.LabelMatcher_RE:  labels.MatchRegexp,
	storepb.LabelMatcher_NRE: labels.MatchNotRegexp,
}

// splitExternal evaluates the matchers on external labels, and returns the remaining matchers for
// the TSDB to evaluate. It returns false if an external label does not match.
func splitExternal(matchers []*labels.Matcher, external labels.Labels) (inner []*labels.Matcher, ok bool) {
	for _, m := range matchers {
		if !external.Has(m.Name) {
			inner = append(inner, m)
			continue
		}
		if !m.Matches(external.Get(m.Name)) {
			return nil, false
		}
	}
	return inner, true
}
