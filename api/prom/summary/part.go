package summary

import (
	"math"

	"github.com/prometheus/prometheus/util/kahansum"
)

// Kind selects what a summary records. The zero value stands for an unsupported function.
type Kind uint8

const (
	counter Kind = iota + 1
	extremes
	sums
	integers // the engine's average of other values depends on the rounding of each addition
)

// KindOf returns the kind of summary from which a PromQL function is computed, or 0.
func KindOf(function string) Kind {
	switch function {
	case "rate", "increase":
		return counter
	case "min_over_time", "max_over_time":
		return extremes
	case "sum_over_time", "count_over_time":
		return sums
	case "avg_over_time":
		return integers
	}
	return 0
}

// maxResets limits the memory of a part. A series with more resets in one interval is hardly a counter.
const maxResets = 64

// part summarises the samples of one series in one interval. Only the first two fields and the fields of its kind
// are set.
type part struct {
	count  int  // without stale markers
	exists bool // whether the interval has a sample or a stale marker

	firstTime, lastTime int64
	first, last         float64
	resets              []float64 // the value before each reset, in order, because float addition is not associative

	min, max float64

	sum, rest float64 // a compensated sum of the values that are not NaN
	size      float64 // the sum of their absolute values, or +Inf if NaNs with different bits were added
	least     float64 // their smallest absolute value other than 0, or 0
	nan       float64 // a NaN that was added, or 0
}

// add adds a sample that is later than the part's other samples. It returns false if the kind cannot summarise it.
func (p *part) add(kind Kind, t int64, v float64) bool {
	switch kind {
	case counter:
		if p.count == 0 {
			p.firstTime, p.first = t, v
		} else if v < p.last {
			if len(p.resets) == maxResets {
				return false
			}
			p.resets = append(p.resets, p.last)
		}
		p.lastTime, p.last = t, v
	case extremes:
		p.addExtremes(v, v)
	case sums, integers:
		if kind == integers && v != math.Trunc(v) {
			return false
		}
		if math.IsNaN(v) {
			p.addNaN(v)
			break
		}
		p.sum, p.rest = kahansum.Inc(v, p.sum, p.rest)
		p.addMagnitudes(math.Abs(v), math.Abs(v))
	}
	p.count++
	return true
}

// addExtremes has the engine's comparisons: the first of equal values wins, and the last of only NaNs.
func (p *part) addExtremes(lowest, highest float64) {
	if p.count == 0 || lowest < p.min || math.IsNaN(p.min) {
		p.min = lowest
	}
	if p.count == 0 || highest > p.max || math.IsNaN(p.max) {
		p.max = highest
	}
}

func (p *part) addMagnitudes(size, least float64) {
	p.size += size
	if least != 0 && (least < p.least || p.least == 0) {
		p.least = least
	}
}

// addNaN records a NaN. Which of two different NaNs a sum keeps depends on the compiler.
func (p *part) addNaN(v float64) {
	if math.IsNaN(p.nan) && math.Float64bits(p.nan) != math.Float64bits(v) {
		p.size = math.Inf(1)
	}
	p.nan = v
}

// join returns the extremes and sums of consecutive parts.
func join(parts []part) (total part) {
	for i := range parts {
		p := &parts[i]
		if p.count == 0 {
			continue
		}
		total.addExtremes(p.min, p.max)
		total.sum, total.rest = kahansum.Inc(p.sum, total.sum, total.rest)
		total.sum, total.rest = kahansum.Inc(p.rest, total.sum, total.rest)
		total.addMagnitudes(p.size, p.least)
		if math.IsNaN(p.nan) {
			total.addNaN(p.nan)
		}
		total.count += p.count
	}
	return total
}
