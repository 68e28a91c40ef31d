package rulebackfill

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/promql"

	"github.com/muster-metrics/muster/tsdb/dedup"
)

const (
	// relativeRounding and absoluteRounding allow for another order of additions, and for its effect on a difference near 0.
	relativeRounding = 1e-9
	absoluteRounding = 1e-12
	// maxTimestamps limits the timestamps near one evaluation time at which the expression is evaluated.
	maxTimestamps = 4
)

// A comparison relates the stored results of one evaluation time to the expression.
type comparison struct {
	// compared counts the stored samples that were compared. changed has those with another value.
	compared int
	changed  sampleMap
	// extra has the stored results that the expression does not yield.
	extra sampleMap
	// missing has the expression's results that are not stored, apart from the series that a stale marker has ended.
	missing, ended sampleMap
}

// timestampsOf returns the samples' timestamps that are nearest to a time.
func timestampsOf(samples sampleMap, t int64) []int64 {
	distinct := map[int64]bool{}
	for _, s := range samples {
		distinct[s.T] = true
	}
	all := slices.SortedFunc(maps.Keys(distinct), func(a, b int64) int {
		return cmp.Or(cmp.Compare(distance(a, t), distance(b, t)), cmp.Compare(a, b))
	})
	return all[:min(len(all), maxTimestamps)]
}

// dropSiblings removes the stored results that another rule of the same name yields, and this rule does not.
func (r *recorder) dropSiblings(ctx context.Context, t int64, stored storedTime, found evaluation) error {
	if len(r.siblings) == 0 {
		return nil
	}
	clear(stored.bridged) // they may be a sibling's too
	left := maps.Clone(stored.results)
	maps.DeleteFunc(left, func(hash uint64, _ promql.Sample) bool { return found.has(hash) })
	for _, at := range timestampsOf(left, t) {
		for _, sibling := range r.ofSiblings {
			if len(left) == 0 {
				return nil
			}
			others, err := sibling.at(ctx, at)
			if err != nil {
				return err
			}
			for hash := range others.samples {
				if _, isLeft := left[hash]; isLeft {
					delete(left, hash)
					delete(stored.results, hash)
				}
			}
		}
	}
	return nil
}

// compare compares each stored result with the expression at the result's own timestamp. found is the evaluation at t.
func (r *recorder) compare(ctx context.Context, t int64, stored storedTime, found evaluation) (comparison, error) {
	c := comparison{changed: sampleMap{}, extra: sampleMap{}, missing: sampleMap{}, ended: sampleMap{}}
	evaluations := map[int64]evaluation{t: found}
	timestamps := timestampsOf(stored.results, t)
	for _, at := range timestamps {
		if at == t {
			continue
		}
		other, err := r.shifted.at(ctx, at)
		if err != nil {
			return c, err
		}
		if other.err == nil {
			evaluations[at] = other
		}
	}
	for hash, s := range stored.results {
		e, isExact := evaluations[s.T]
		if !isExact {
			e = found
		}
		c.compared++
		if want, yields := e.samples[hash]; !yields {
			c.extra[hash] = s
		} else if isExact && !sameValue(s, want) {
			c.changed[hash] = s
		}
	}
	nearest := found
	if len(timestamps) > 0 && evaluations[timestamps[0]].samples != nil {
		nearest = evaluations[timestamps[0]]
	}
	for hash, s := range found.samples {
		if marker, isEnded := stored.markers[hash]; isEnded && evaluations[marker.T].has(hash) {
			c.compared++
			c.ended[hash] = marker
		}
		if !stored.has(hash) && nearest.has(hash) { // a series that begins between the two timestamps is not missing
			c.missing[hash] = s
		}
	}
	return c, nil
}

// unyielded returns the samples whose series and value the evaluation does not yield.
func (e evaluation) unyielded(samples sampleMap) sampleMap {
	left := maps.Clone(samples)
	maps.DeleteFunc(left, func(hash uint64, s promql.Sample) bool { return e.has(hash) && sameValue(s, e.samples[hash]) })
	return left
}

// sameValue reports whether two samples differ at most by rounding.
func sameValue(a, b promql.Sample) bool {
	if a.H == nil || b.H == nil {
		return a.H == b.H && sameFloat(a.F, b.F)
	}
	return sameHistogram(a.H, b.H)
}

func sameFloat(a, b float64) bool {
	if math.IsNaN(a) || math.IsNaN(b) {
		return math.IsNaN(a) == math.IsNaN(b)
	}
	return a == b || (!math.IsInf(a, 0) && !math.IsInf(b, 0) && isRounding(a-b, max(math.Abs(a), math.Abs(b))))
}

func isRounding(difference, magnitude float64) bool {
	return math.Abs(difference) <= max(relativeRounding*magnitude, absoluteRounding)
}

// sameHistogram ignores empty buckets, which a chunk adds to its samples.
func sameHistogram(a, b *histogram.FloatHistogram) bool {
	if dedup.EqualHistograms(a, b) {
		return true
	}
	difference, _, _, err := a.Copy().Sub(b)
	if err != nil || !sameFloat(a.Count, b.Count) || !sameFloat(a.Sum, b.Sum) {
		return false
	}
	counts := slices.Concat(difference.PositiveBuckets, difference.NegativeBuckets, []float64{difference.ZeroCount})
	return !slices.ContainsFunc(counts, func(n float64) bool { return !math.IsNaN(n) && !isRounding(n, math.Abs(a.Count)) })
}
