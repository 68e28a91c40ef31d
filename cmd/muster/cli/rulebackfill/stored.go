package rulebackfill

import (
	"cmp"
	"context"
	"math"

	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// lookbackMs is how long a sample remains the value of its series.
const lookbackMs = 5 * 60 * 1000

// storedResults iterates over a rule's existing results. It assigns each sample to the nearest evaluation time, so that
// results with other timestamps are not doubled.
type storedResults struct {
	querier    storage.Querier
	intervalMs int64
	series     []*storedSeries
}

type storedSeries struct {
	hash uint64
	it   chunkenc.Iterator
	// next is the first sample that is not assigned yet. Its timestamp is math.MaxInt64 at the end.
	next promql.Sample
	// liveUntilMs is the end of the previous sample's lookback, or 0 after a stale marker.
	liveUntilMs int64
}

// storedTime holds the samples of one evaluation time.
type storedTime struct {
	// results has each series' nearest sample that is no stale marker.
	results sampleMap
	// markers has the stale markers that end a series.
	markers sampleMap
	// bridged has the next sample of each series that has none here but continues, as in results at a longer interval.
	bridged sampleMap
}

func (s storedTime) has(hash uint64) bool {
	_, isResult := s.results[hash]
	_, isMarker := s.markers[hash]
	return isResult || isMarker
}

// readStored returns the results of the evaluation times in an inclusive range, including this run's results. The caller must
// close the querier.
func (r *recorder) readStored(ctx context.Context, firstMs, lastMs int64) (*storedResults, error) {
	in := r.run.inputs
	in.reset()
	marginMs := max(r.intervalMs/2, lookbackMs)
	q, err := in.queryable(querier{}).Querier(firstMs-marginMs, lastMs+marginMs)
	if err != nil {
		return nil, err
	}
	stored := &storedResults{querier: q, intervalMs: r.intervalMs}
	selector := r.formerResults()
	if r.claim != nil {
		if len(r.claim.series) == 0 {
			return stored, nil
		}
		selector = append(selector, r.claim.narrow()...)
	}
	set := q.Select(ctx, true, nil, selector...)
	for set.Next() {
		series := set.At()
		if r.claim != nil && r.claim.series[series.Labels().Hash()].IsEmpty() {
			continue
		}
		s := &storedSeries{hash: series.Labels().Hash(), it: series.Iterator(nil), next: promql.Sample{Metric: series.Labels()}}
		s.advance()
		stored.series = append(stored.series, s)
	}
	if err := cmp.Or(set.Err(), in.err); err != nil {
		_ = q.Close() // it has only read
		return nil, err
	}
	return stored, nil
}

// at returns the samples of an evaluation time. The times must ascend.
func (all *storedResults) at(t int64) (storedTime, error) {
	found := storedTime{results: sampleMap{}, markers: sampleMap{}, bridged: sampleMap{}}
	mint := t - all.intervalMs/2
	for _, s := range all.series {
		for ; s.next.T < mint+all.intervalMs; s.advance() {
			s.liveUntilMs = s.next.T + lookbackMs
			if isStale(s.next) {
				s.liveUntilMs = 0
			}
			if s.next.T >= mint {
				found.add(s.hash, s.next, t)
			}
		}
		if err := s.it.Err(); err != nil {
			return found, err
		}
		if s.next.T <= s.liveUntilMs && !found.has(s.hash) && !isStale(s.next) {
			found.bridged[s.hash] = s.next
		}
	}
	return found, nil
}

func (s storedTime) add(hash uint64, sample promql.Sample, t int64) {
	if isStale(sample) {
		s.markers[hash] = sample
		return
	}
	delete(s.markers, hash)
	if other, found := s.results[hash]; !found || distance(sample.T, t) < distance(other.T, t) {
		s.results[hash] = sample
	}
}

func (s *storedSeries) advance() {
	s.next = promql.Sample{Metric: s.next.Metric}
	switch s.it.Next() {
	case chunkenc.ValNone:
		s.next.T = math.MaxInt64
	case chunkenc.ValFloat:
		s.next.T, s.next.F = s.it.At()
	default:
		s.next.T, s.next.H = s.it.AtFloatHistogram(nil)
	}
}

func distance(a, b int64) int64 { return max(a-b, b-a) }

func isStale(s promql.Sample) bool {
	return value.IsStaleNaN(s.F) || (s.H != nil && value.IsStaleNaN(s.H.Sum))
}
