package seriesretention

import (
	"math"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// unlimited is the keep of series that never expire.
const unlimited = time.Duration(math.MaxInt64)

// A Policy is a tenant's list together with its retention, so that an entry applies to every series.
type Policy struct {
	// entries has the list, and then the tenant's retention. No keep exceeds that retention.
	entries List
}

// NewPolicy returns the policy of a tenant that keeps samples for at most limitMs, where 0 is unlimited.
func NewPolicy(t *clusterpb.Tenant, limitMs int64) Policy {
	limit := unlimited
	if limitMs > 0 {
		limit = time.Duration(limitMs) * time.Millisecond
	}
	entries := append(Compile(t), Entry{Keep: limit})
	for i := range entries {
		entries[i].Keep = min(entries[i].Keep, limit)
	}
	return Policy{entries}
}

// candidates returns the indexes of the entries that may apply to a series of a selector. The last is known to match.
func (p Policy) candidates(selector []*labels.Matcher) (found []int) {
	for i, r := range p.entries {
		some, all := Overlap(selector, r.Matchers)
		if some {
			found = append(found, i)
		}
		if all {
			break
		}
	}
	return found
}

// longest returns the longest keep that may apply to a series of a selector.
func (p Policy) longest(selector []*labels.Matcher) (keep time.Duration) {
	for _, i := range p.candidates(selector) {
		keep = max(keep, p.entries[i].Keep)
	}
	return keep
}

// labelNames returns the sorted names of the labels that the list selects by.
func (p Policy) labelNames() (names []string) {
	for _, r := range p.entries {
		for _, m := range r.Matchers {
			names = append(names, m.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// describe names an entry with its keep.
func (p Policy) describe(i int) string {
	name := state.RetentionEntryField(i)
	if i == len(p.entries)-1 {
		name = "the tenant's retention"
	}
	return name + " (" + keepText(p.entries[i].Keep) + ")"
}

func keepText(keep time.Duration) string {
	if keep == unlimited {
		return "an unlimited time"
	}
	return model.Duration(keep).String()
}

// A labelValue is the value of a label as far as it follows from the configuration. An absent label has the text "".
type labelValue struct {
	text  string
	known bool
}

var absent = labelValue{known: true}

// selector returns the matchers of the series that have this value in a label.
func (v labelValue) selector(label string) []*labels.Matcher {
	if !v.known {
		return nil
	}
	return []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, label, v.text)}
}
