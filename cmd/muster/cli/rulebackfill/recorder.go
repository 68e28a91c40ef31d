package rulebackfill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
)

// maxWindowSamples limits the results of the evaluation times that a recorder handles at once.
const maxWindowSamples = maxSamples / 2

// A recorder compares and fills in the results of one rule, in the order of time.
//
// A time gets its missing series only if the expression yields all of its stored series. Otherwise the rule had other labels
// then, and sums over the results would double.
type recorder struct {
	*Rule
	run          *run
	intervalMs   int64
	earlyReaders []earlyReader
	// own evaluates the rule at the group's timestamps, and shifted at the timestamps of other stored results.
	own, shifted *evaluator
	// claim is nil unless the rule has siblings. ofSiblings evaluates those that share series with it.
	claim      *claim
	ofSiblings []*evaluator
	// window is the number of evaluation times whose results are in memory together.
	window int64
	// previous holds the series of the last evaluation time without an error, by hash. It is nil before the first.
	previous map[uint64]activeSeries
	// hasAgreed is true if the last time with stored results had no conflict.
	hasAgreed   bool
	added       map[uint64]*promql.Series
	addedCount  int
	unwritten   results
	differences differences
	outcome     Outcome
}

type activeSeries struct {
	labels labels.Labels
	isNew  bool // whether this run has recorded its sample
}

// newRecorder returns a recorder for the rule at an index.
func newRecorder(of *run, i int, last end) *recorder {
	rule := of.Rules[i]
	intervalMs := rule.group.Interval().Milliseconds()
	return &recorder{
		Rule: rule, run: of, intervalMs: intervalMs, earlyReaders: earlyReadersOf(of.Rules, i), window: firstStride,
		own: newEvaluator(rule, of, intervalMs), shifted: newEvaluator(rule, of, intervalMs),
		added: map[uint64]*promql.Series{}, differences: differences{intervalMs: intervalMs, runs: map[uint64]streak{}},
		outcome: Outcome{Rule: rule.Name(), Namespace: rule.group.Namespace, Group: rule.group.Group, EndMs: last.ms, EndReason: last.reason, rule: rule},
	}
}

// record handles the evaluation times in an inclusive range, up to the rule's end.
func (r *recorder) record(ctx context.Context, mint, maxt int64) error {
	if len(r.siblings) > 0 && r.group.SampleTimeFrom(mint) <= min(maxt, r.outcome.EndMs) {
		var err error
		if r.claim, err = r.run.claimOf(ctx, r.Rule, mint, maxt); err != nil {
			return err
		}
		r.ofSiblings = nil
		for _, sibling := range r.claim.sharing {
			r.ofSiblings = append(r.ofSiblings, newEvaluator(sibling, r.run, r.intervalMs))
		}
	}
	maxt = min(maxt, r.outcome.EndMs)
	for first := r.group.SampleTimeFrom(mint); first <= maxt; {
		last := first + min(r.window-1, (maxt-first)/r.intervalMs)*r.intervalMs
		if err := r.recordWindow(ctx, first, last); err != nil {
			return err
		}
		if err := r.keepAdded(ctx); err != nil {
			return err
		}
		first = last + r.intervalMs
	}
	return nil
}

func (r *recorder) recordWindow(ctx context.Context, firstMs, lastMs int64) error {
	stored, err := r.readStored(ctx, firstMs-r.intervalMs, lastMs)
	if err != nil {
		return err
	}
	defer stored.querier.Close()
	evaluators := append([]*evaluator{r.own, r.shifted}, r.ofSiblings...)
	for _, e := range evaluators {
		e.untilMs = lastMs
		defer e.close()
	}
	before, err := stored.at(firstMs - r.intervalMs)
	if err != nil {
		return err
	}
	if r.previous == nil && len(r.siblings) == 0 { // a sibling's series must not be ended
		r.previous = activeIn(before)
	}
	series := max(len(stored.series), 1)
	for t := firstMs; t <= lastMs; t += r.intervalMs {
		existing, err := stored.at(t)
		if err != nil {
			return err
		}
		if err := r.recordTime(ctx, t, existing); err != nil {
			return err
		}
		if r.addedCount > maxWindowSamples {
			if err := r.keepAdded(ctx); err != nil {
				return err
			}
		}
		series = max(series, len(r.previous))
	}
	r.window = max(min(4*r.window, int64(maxWindowSamples/series)), 1)
	return ctx.Err()
}

// activeIn returns the stored series that continue after an evaluation time.
func activeIn(stored storedTime) map[uint64]activeSeries {
	active := make(map[uint64]activeSeries, len(stored.results))
	for hash, s := range stored.results {
		if _, isEnded := stored.markers[hash]; !isEnded {
			active[hash] = activeSeries{labels: s.Metric}
		}
	}
	return active
}

func (r *recorder) recordTime(ctx context.Context, t int64, stored storedTime) error {
	found, err := r.own.at(ctx, t)
	if err != nil {
		return err
	}
	if len(stored.results) == 0 && !found.hasInputs && found.err == nil { // results at a longer interval may have outlived their inputs
		stored.results = found.unyielded(stored.bridged)
	}
	if err := r.dropSiblings(ctx, t, stored, found); err != nil {
		return err
	}
	hasResults := len(stored.results) > 0
	var missing sampleMap
	switch failure := found.err; {
	case hasResults && !found.hasInputs: // the results may have outlived their inputs
		r.outcome.countUnchecked(t, len(found.unyielded(stored.results)) > 0)
	case errors.As(failure, new(promql.ErrTooManySamples)):
		return fmt.Errorf("one evaluation needs more than %d samples in memory: record its parts first", maxSamples)
	case failure != nil:
		r.outcome.countFailure(t, failure)
		return nil
	default:
		if missing, err = r.findMissing(ctx, t, stored, found); err != nil {
			return err
		}
	}
	for hash, s := range found.samples {
		_, isNew := missing[hash]
		if err := r.checkReaders(s.Metric, isNew); err != nil {
			return err
		}
	}
	r.fill(t, stored, missing)
	r.outcome.count(len(missing) > 0, hasResults || len(found.samples) > 0)
	return nil
}

// findMissing notes how the stored results of a time disagree with the expression, and returns the results to add.
func (r *recorder) findMissing(ctx context.Context, t int64, stored storedTime, found evaluation) (sampleMap, error) {
	c, err := r.compare(ctx, t, stored, found)
	if err != nil {
		return nil, err
	}
	if len(stored.results) == 0 && !r.hasAgreed {
		c.extra = stored.bridged
		maps.DeleteFunc(c.extra, func(hash uint64, _ promql.Sample) bool { return found.has(hash) })
	}
	isConflict := len(c.extra) > 0 && len(c.missing)+len(c.ended) > 0
	if len(stored.results) > 0 {
		r.hasAgreed = !isConflict
	}
	if isConflict {
		example := slices.MinFunc(slices.Collect(maps.Values(c.extra)), func(a, b promql.Sample) int { return labels.Compare(a.Metric, b.Metric) })
		r.outcome.Conflicts.add(Finding{Count: 1, StartMs: t, EndMs: t, Example: example.Metric})
		c.missing = nil
	} else {
		own := r.results()
		maps.DeleteFunc(c.extra, func(_ uint64, s promql.Sample) bool { return !matches(own, s.Metric) }) // a sender may write the name too
		maps.Copy(c.changed, c.extra)
		maps.Copy(c.changed, c.ended)
	}
	r.differences.add(t, c.compared, c.changed)
	return c.missing, nil
}

// fill adds the missing results of a time, and stale markers for the series that end at it.
func (r *recorder) fill(t int64, stored storedTime, missing sampleMap) {
	active := activeIn(stored)
	for hash, s := range missing {
		active[hash] = activeSeries{labels: s.Metric, isNew: true}
		r.add(hash, s)
	}
	isRecorded := len(stored.results) > 0 || r.outcome.Conflicts.EndMs == t // the former writer has ended its own series
	endMs := t
	if r.outcome.Conflicts.EndMs == t { // the series with other labels may begin earlier
		for _, s := range stored.results {
			endMs = min(endMs, s.T)
		}
	}
	followsConflict := len(missing) > 0 && r.outcome.Conflicts.EndMs == t-r.intervalMs
	for hash, s := range r.previous {
		_, continues := active[hash]
		_, hasResult := stored.results[hash]
		lacksMarker := !stored.has(hash) && (s.isNew || !isRecorded)
		endsLate := followsConflict && !hasResult && stored.markers[hash].T > t
		if !continues && (lacksMarker || endsLate) {
			r.add(hash, promql.Sample{Metric: s.labels, T: endMs, F: math.Float64frombits(value.StaleNaN)})
		}
	}
	r.previous = active
}

func (r *recorder) add(hash uint64, s promql.Sample) {
	if r.added[hash] == nil {
		r.added[hash] = &promql.Series{}
	}
	appendSample(r.added[hash], s)
	r.addedCount++
	if s.H != nil {
		r.addedCount += s.H.Size() / 16
	}
	r.outcome.Samples++
	r.outcome.newestMs = max(r.outcome.newestMs, s.T)
}

// keepAdded encodes the added samples, unless one of them would expire.
func (r *recorder) keepAdded(ctx context.Context) error {
	for _, s := range r.added {
		first := int64(math.MaxInt64)
		if len(s.Floats) > 0 {
			first = s.Floats[0].T
		}
		if len(s.Histograms) > 0 {
			first = min(first, s.Histograms[0].T)
		}
		if err := r.run.checkResult(r.Rule, s.Metric, first); err != nil {
			return err
		}
		if err := r.unwritten.add(*s); err != nil {
			return err
		}
	}
	r.added = map[uint64]*promql.Series{}
	r.addedCount = 0
	if r.run.unwrittenBytes() > cmp.Or(r.run.unwrittenLimit, maxUnwrittenBytes) {
		return r.run.writeBlock(ctx)
	}
	return nil
}
