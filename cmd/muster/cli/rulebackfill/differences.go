package rulebackfill

import (
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/cluster/state"
)

// Late samples change a few results, for about as long as they were late. Differences are outdated results if they last, or
// if they are frequent.
const (
	// Differences last if one series has them at minLastingTimes consecutive times that cover minLastingMs.
	minLastingTimes = 3
	minLastingMs    = 15 * 60 * 1000
	// Differences are frequent if they affect more than one of frequentShare values, at minFrequentTimes times.
	// That is checked for the whole range, and for each period of periodMs.
	frequentShare    = 10
	minFrequentTimes = 10
	periodMs         = state.Day
)

// A Finding describes stored results that disagree with their rule.
type Finding struct {
	// Count is the number of values, or of evaluation times.
	Count int64 `json:"count"`
	// StartMs and EndMs are the first and the last evaluation time.
	StartMs int64 `json:"start_ms"`
	EndMs   int64 `json:"end_ms"`
	// Example is one of the stored series.
	Example labels.Labels `json:"example"`
}

func (f *Finding) add(other Finding) {
	if other.Count == 0 {
		return
	}
	if f.Count == 0 || other.StartMs < f.StartMs {
		f.StartMs = other.StartMs
		f.Example = other.Example
	}
	f.EndMs = max(f.EndMs, other.EndMs)
	f.Count += other.Count
}

// differences counts the stored values that differ from the expression.
type differences struct {
	intervalMs int64
	// runs holds the consecutive differences of each series up to the last compared time. Ended runs are lasting or brief.
	runs    map[uint64]streak
	lasting Finding
	// whole covers all times. period begins at periodStartMs, and follows a period with comparedBefore values.
	whole, period                 tally
	periodStartMs, comparedBefore int64
	// frequent holds the brief runs of the periods in which they are frequent.
	frequent Finding
}

// A streak is a run of differences in one series.
type streak struct {
	Finding
	// coveredMs leaves out the gaps in the results.
	coveredMs int64
}

// A tally counts the comparisons of a time range.
type tally struct {
	// compared counts values, and times the evaluation times with a difference.
	compared, times int64
	brief           Finding
}

func (c *tally) count(compared int, differs bool) {
	c.compared += int64(compared)
	if differs {
		c.times++
	}
}

func (c *tally) isFrequentAmong(values int64) bool {
	return c.brief.Count*frequentShare > values && c.times >= minFrequentTimes
}

// add takes the number of values that were compared at an evaluation time, and the values that differ.
func (d *differences) add(t int64, compared int, different sampleMap) {
	if compared == 0 {
		return
	}
	d.endRuns(different)
	if t >= d.periodStartMs+periodMs {
		d.endPeriod()
		d.periodStartMs = t
	}
	d.whole.count(compared, len(different) > 0)
	d.period.count(compared, len(different) > 0)
	for hash, s := range different {
		run := d.runs[hash]
		stepMs := d.intervalMs
		if run.Count > 0 && t-run.EndMs <= lookbackMs { // the results may have a longer interval
			stepMs = t - run.EndMs
		}
		run.coveredMs += stepMs
		run.add(Finding{Count: 1, StartMs: t, EndMs: t, Example: s.Metric})
		d.runs[hash] = run
	}
}

func (d *differences) endRuns(continued sampleMap) {
	for hash, run := range d.runs {
		if _, continues := continued[hash]; continues {
			continue
		}
		delete(d.runs, hash)
		if run.Count >= minLastingTimes && run.coveredMs >= minLastingMs {
			d.lasting.add(run.Finding)
		} else {
			d.whole.brief.add(run.Finding)
			d.period.brief.add(run.Finding)
		}
	}
}

func (d *differences) endPeriod() {
	if d.period.isFrequentAmong(max(d.period.compared, d.comparedBefore)) { // the last period may be short
		d.frequent.add(d.period.brief)
	}
	d.comparedBefore = d.period.compared
	d.period = tally{}
}

// finish returns all differences, and the differences that late samples do not explain.
func (d *differences) finish() (all, outdated Finding) {
	d.endRuns(nil)
	d.endPeriod()
	whole := d.whole
	all = d.lasting
	all.add(whole.brief)
	areMost := whole.brief.Count*2 > whole.compared && (whole.times >= minLastingTimes || whole.times*d.intervalMs >= minLastingMs) // in a short range
	if whole.isFrequentAmong(whole.compared) || areMost {
		return all, all
	}
	outdated = d.lasting
	outdated.add(d.frequent)
	return all, outdated
}
