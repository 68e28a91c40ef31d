package rulebackfill

import (
	"cmp"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/cli/remote"
)

// Outcome describes the backfill of one rule.
type Outcome struct {
	Rule      string `json:"rule"`
	Namespace string `json:"namespace"`
	Group     string `json:"group"`
	// Filled, Present, Empty and Failed count the evaluation times that got results, had results, have none, and had an error.
	Filled  int `json:"filled_times"`
	Present int `json:"present_times"`
	Empty   int `json:"empty_times"`
	Failed  int `json:"failed_times"`
	// Unchecked counts the present times that were not compared, because the expression has failed or found no input.
	Unchecked int `json:"unchecked_times"`
	// Samples includes stale markers.
	Samples int64 `json:"samples"`
	// Error describes the first failed evaluation.
	Error string `json:"error,omitempty"`
	// EndMs is the last time that the backfill has covered. EndReason is set if that is earlier than requested.
	EndMs     int64  `json:"end_ms"`
	EndReason string `json:"end_reason,omitempty"`
	// Different counts the stored values that differ from the expression, and Outdated the values that late samples do not explain.
	Different Finding `json:"different_values,omitzero"`
	Outdated  Finding `json:"outdated_values,omitzero"`
	// Conflicts counts the present times that lack series, but have others that the expression does not yield.
	Conflicts Finding `json:"conflicting_times,omitzero"`

	rule     *Rule
	newestMs int64 // the timestamp of the last new sample
	// irreplaceable holds the ascending ranges of unchecked times whose results the expression does not yield.
	irreplaceable [][2]int64
	// replaceableMs is the first time whose inputs outlast a replacement.
	replaceableMs int64
}

func (o *Outcome) count(filled, hasResults bool) {
	switch {
	case filled:
		o.Filled++
	case hasResults:
		o.Present++
	default:
		o.Empty++
	}
}

func (o *Outcome) countUnchecked(t int64, isIrreplaceable bool) {
	o.Unchecked++
	last := len(o.irreplaceable) - 1
	switch {
	case !isIrreplaceable:
	case last >= 0 && o.irreplaceable[last][1] == t-o.rule.group.Interval().Milliseconds():
		o.irreplaceable[last][1] = t
	default:
		o.irreplaceable = append(o.irreplaceable, [2]int64{t, t})
	}
}

func (o *Outcome) countFailure(t int64, err error) {
	o.Failed++
	o.Error = cmp.Or(o.Error, remote.TimeText(t)+": "+err.Error())
}

// A Replacement describes the deletion that lets a backfill replace results.
type Replacement struct {
	Selector string
	// Start and End are whole seconds, which include the results with other timestamps than the group's.
	Start, End time.Time
	// Interval is the group's interval. The time after End may need stale markers.
	Interval time.Duration
	// IsPartial is true if the range leaves out results that could not be computed again. Start is zero if none are left.
	IsPartial bool
}

// ReplacementOf returns the deletion for a finding of a result of Run.
func (o *Outcome) ReplacementOf(f Finding) Replacement {
	var texts []string
	for _, m := range o.rule.selectorFor(f.Example) {
		texts = append(texts, m.String())
	}
	interval := o.rule.group.Interval()
	replaced := Replacement{Selector: "{" + strings.Join(texts, ",") + "}", Interval: interval}
	firstMs, lastMs := o.replaceableRange(f)
	replaced.IsPartial = firstMs != f.StartMs || lastMs != f.EndMs
	if firstMs <= lastMs {
		replaced.Start = time.UnixMilli(firstMs).Add(-interval / 2).Truncate(time.Second)
		replaced.End = time.UnixMilli(lastMs).Add(interval / 2).Truncate(time.Second).Add(time.Second)
	}
	return replaced
}

// replaceableRange returns the first range of a finding's evaluation times that a later backfill can compute. It may be empty.
func (o *Outcome) replaceableRange(f Finding) (firstMs, lastMs int64) {
	intervalMs := o.rule.group.Interval().Milliseconds()
	firstMs = f.StartMs
	if o.replaceableMs > firstMs {
		firstMs = o.rule.group.SampleTimeFrom(min(o.replaceableMs, f.EndMs+1))
	}
	for _, span := range o.irreplaceable {
		if span[0] > firstMs {
			return firstMs, min(f.EndMs, span[0]-intervalMs)
		}
		firstMs = max(firstMs, span[1]+intervalMs)
	}
	return firstMs, f.EndMs
}
