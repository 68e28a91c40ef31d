package seriesretention

import (
	"fmt"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/cluster/state"
)

// A transition is a change of a label's value in some series.
type transition struct{ from, to labelValue }

// MoveWarning returns a warning if a change of the labelling may move series to an entry with a shorter keep, and
// otherwise "". It does not look at stored series, because they lack the labels that senders wrote.
func (p Policy) MoveWarning(was, is Labelling) string {
	names := p.labelNames()
	before, after := was.editsOf(names), is.editsOf(names)
	for _, label := range names {
		for _, t := range transitions(before[label], after[label]) {
			if from, to, found := p.shorterEntry(label, t); found {
				return fmt.Sprintf("this change of %s may change the label %s, and move series from %s to %s, which erases their samples without another warning; adapt the list if they must stay longer",
					strings.Join(was.ChangedFields(is), " and "), state.Quote(label), p.describe(from), p.describe(to))
			}
		}
	}
	return ""
}

// transitions returns the ways in which a label's value may differ between two sequences of edits.
func transitions(before, after []edit) []transition {
	if slices.Equal(before, after) {
		return nil
	}
	all := additions(before, after)
	for _, t := range additions(after, before) {
		all = append(all, transition{t.to, t.from})
	}
	if len(all) == 0 { // only the order differs
		return []transition{{}}
	}
	return all
}

// additions returns the transitions that are caused by the edits that only after has.
func additions(before, after []edit) (all []transition) {
	var values []labelValue
	if len(before) == 0 || !before[0].always {
		values = append(values, labelValue{}) // the value that the sender wrote
	}
	for _, e := range before {
		if !slices.Contains(values, e.to) {
			values = append(values, e.to)
		}
	}
	for _, e := range after {
		switch {
		case slices.Contains(before, e):
		case e.from.known:
			all = append(all, transition{e.from, e.to})
		default:
			for _, v := range values {
				all = append(all, transition{v, e.to})
			}
		}
	}
	return all
}

// shorterEntry finds two entries between which a transition of a label may move a series, the second with a shorter keep.
func (p Policy) shorterEntry(label string, t transition) (from, to int, found bool) {
	before, after := t.from.selector(label), t.to.selector(label)
	for _, i := range p.candidates(before) {
		for _, j := range p.candidates(after) {
			// The earlier of the two entries must fail to match the series while the later applies.
			earlier, unmatched := i, after
			if j < i {
				earlier, unmatched = j, before
			}
			onLabel, _ := p.splitMatchers(earlier, label)
			_, stillMatches := Overlap(unmatched, onLabel)
			_, othersOfFrom := p.splitMatchers(i, label)
			_, othersOfTo := p.splitMatchers(j, label)
			compatible, _ := Overlap(othersOfFrom, othersOfTo)
			if p.entries[j].Keep < p.entries[i].Keep && compatible && !stillMatches {
				return i, j, true
			}
		}
	}
	return 0, 0, false
}

// splitMatchers divides an entry's matchers into the matchers of a label and all others.
func (p Policy) splitMatchers(entry int, label string) (onLabel, others []*labels.Matcher) {
	for _, m := range p.entries[entry].Matchers {
		if m.Name == label {
			onLabel = append(onLabel, m)
		} else {
			others = append(others, m)
		}
	}
	return onLabel, others
}
