package backfill

import (
	"github.com/prometheus/prometheus/model/labels"
)

// Late samples change a few results, for about as long as they were late. Differences are outdated results if they last, or
// if they are frequent.
const (
	// Differences last if one series has them at minLastingTimes consecutive times that cover minLastingMs.
	minLastingTimes = 3
	minLastingMs    = 15 * 60 * 1000
	// Differences are frequent if they affect more than one of frequentShare values, at minFrequentTimes times.
	frequentShare    = 10
	minFrequentTimes = 10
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
	// compared counts values, and times the evaluation times with a difference.
	compared, times int64
	// runs holds the consecutive differences of each series up to the last compared time. Ended runs are lasting or brief.
	runs           map[uint64]Finding
	lasting, brief Finding
}

// add takes the number of values that were compared at an evaluation time, and those that differ.
func (d *differences) add(t int64, compared int, different sampleMap) {
	if compared == 0 {
		return
	}
	d.compared += int64(compared)
	if len(different) > 0 {
		d.times++
	}
	d.endRuns(different)
	for hash, s := range different {
		run := d.runs[hash]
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
		if run.Count >= minLastingTimes && run.Count*d.intervalMs >= minLastingMs {
			d.lasting.add(run)
		} else {
			d.brief.add(run)
		}
	}
}

// finish returns all differences, and those that late samples do not explain.
func (d *differences) finish() (all, outdated Finding) {
	d.endRuns(nil)
	all = d.lasting
	all.add(d.brief)
	areFrequent := d.brief.Count*frequentShare > d.compared && d.times >= minFrequentTimes
	areMost := d.brief.Count*2 > d.compared && (d.times >= minLastingTimes || d.times*d.intervalMs >= minLastingMs) // in a short range
	if areFrequent || areMost {
		return all, all
	}
	return all, d.lasting
}
