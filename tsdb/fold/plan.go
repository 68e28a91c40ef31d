// Package fold evaluates a selector, a range function and an aggregation in one pass over the series, in any order and on
// any number of cores and nodes. A fold needs memory for groups × steps, where the engine needs it for series × steps.
//
// The results equal those of Prometheus' engine in every bit, with two exceptions that depend on the order of the series
// in the engine too: an average is the engine's sum divided by the count, and topk and bottomk prefer the first of
// equal values.
package fold

import (
	"errors"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/tsdb/dedup"
)

// The reasons why the engine must evaluate a selector's samples.
var (
	ErrHistograms = errors.New("a series has histograms")
	ErrValues     = errors.New("a value causes a note, or a result depends on the order of the series")
	ErrLabels     = errors.New("series may collide once the function has dropped their type and unit")
)

// IsFunction reports whether a Plan may name a range function.
func IsFunction(name string) bool {
	return slices.Contains([]string{
		"rate", "increase", "irate", "delta", "idelta", "deriv", "sum_over_time", "avg_over_time", "min_over_time", "max_over_time",
		"count_over_time", "last_over_time", "present_over_time", "stddev_over_time", "stdvar_over_time",
	}, name)
}

// AggregationNamed returns the aggregation with a name in PromQL, or 0 if a Plan may not name it.
func AggregationNamed(name string) parser.ItemType {
	for _, op := range []parser.ItemType{parser.SUM, parser.AVG, parser.COUNT, parser.GROUP, parser.MIN, parser.MAX, parser.TOPK, parser.BOTTOMK} {
		if op.String() == name {
			return op
		}
	}
	return 0
}

// A Plan describes Aggregation by (Grouping) (K, Function(selector[Length])). It may lack either the function or the
// aggregation. With both, all series must have the same metric name.
type Plan struct {
	Function    string
	Aggregation parser.ItemType
	// Grouping is sorted. With Without, it also has the labels that the engine drops.
	Grouping []string
	Without  bool
	// K is the parameter of topk and bottomk, and otherwise 0.
	K int
	// Each step has a window of Length milliseconds, which is the lookback delta without a function. The first window ends
	// at First, inclusively.
	First, Interval, Length int64
	Steps                   int
}

// end returns the last time of a step's window.
func (p *Plan) end(step int) int64 { return p.First + int64(step)*p.Interval }

// covered returns the next inclusive range of times that the windows cover, which ends at or after t. After the last
// window, it starts at math.MaxInt64.
func (p *Plan) covered(t int64) (from, to int64) {
	last := p.end(p.Steps - 1)
	switch {
	case t > last:
		return math.MaxInt64, math.MaxInt64
	case p.Length >= p.Interval:
		return p.First - p.Length + 1, last
	}
	to = p.end(int((max(t-p.First, 0) + p.Interval - 1) / p.Interval))
	return to - p.Length + 1, to
}

// samples estimates how often the evaluation of one series reads a sample.
func (p *Plan) samples() int64 {
	const scrapeMs = 30_000
	perStep := p.Length
	if p.Function == "" || p.isCounter() { // they read only the ends of a window
		perStep = min(p.Interval, p.Length)
	}
	return p.Length/scrapeMs + int64(p.Steps-1)*(perStep/1000)/(scrapeMs/1000)
}

func (p *Plan) isCounter() bool { return p.Function == "rate" || p.Function == "increase" }

// GroupKey returns the engine's key of a series' group. It uses the buffer as scratch space.
func (p *Plan) GroupKey(ls labels.Labels, buffer *[]byte) (key uint64) {
	if p.Without {
		key, *buffer = ls.HashWithoutLabels(*buffer, p.Grouping...)
	} else if len(p.Grouping) > 0 {
		key, *buffer = ls.HashForLabels(*buffer, p.Grouping...)
	}
	return key
}

// Shrinks reports whether the series have at most half as many groups.
func (p *Plan) Shrinks(all []*dedup.Series) bool {
	keys := map[uint64]struct{}{}
	var buffer []byte
	for i := 0; 2*len(keys) <= len(all); i++ {
		if 2*(len(keys)+len(all)-i) <= len(all) { // even if each of the rest has its own group
			return true
		}
		keys[p.GroupKey(all[i].Lset, &buffer)] = struct{}{}
	}
	return false
}

// signed turns min and bottomk into max and topk, and back.
func (p *Plan) signed(v float64) float64 {
	if p.Aggregation == parser.MIN || p.Aggregation == parser.BOTTOMK {
		return -v
	}
	return v
}
