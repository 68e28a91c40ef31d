package ruler

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
)

const (
	// lookback is PromQL's default.
	lookback = 5 * time.Minute
	// usualDelivery is the time in which a sender normally delivers a sample.
	usualDelivery = 15 * time.Second
	// maxDelivery allows for senders that are always later than the others.
	maxDelivery = 2 * time.Minute
	// maxSearch limits a search for late samples, which must not delay alerts.
	maxSearch = 5 * time.Second
)

// An expectation tells which series lack samples because of an incident.
type expectation struct {
	// since is the start of the incident, and at is the time up to which samples are needed.
	since, at, now time.Time
}

// lacksAfter returns the timestamp after which a series lacks samples, or 0 if it is current or has ended. A range
// also lacks samples while only one has followed a gap.
func (x expectation) lacksAfter(series storage.Series, inRange bool) (model.Time, error) {
	const maxPauses = 5
	var last model.Time
	var pauses []time.Duration
	err := eachSample(series, func(s promql.Sample) {
		switch {
		case s.T > x.at.UnixMilli():
		case isStale(s):
			last = 0
			pauses = nil
		default:
			if last != 0 {
				pauses = append(pauses[max(len(pauses)+1-maxPauses, 0):], model.Time(s.T).Sub(last))
			}
			last = model.Time(s.T)
		}
	})
	if err != nil || last == 0 {
		return 0, err
	}
	if len(pauses) == 0 {
		pauses = append(pauses, defaultInterval)
	}
	interval := slices.Sorted(slices.Values(pauses))[(len(pauses)-1)/2]
	if pause := pauses[len(pauses)-1]; inRange && pause > interval*3/2 {
		return last.Add(-pause), nil
	}
	next := last.Add(interval).Time()
	endedBefore := next.Before(x.since.Add(-maxDelivery))
	if endedBefore || next.After(x.at) || x.now.Sub(next) < usualDelivery {
		return 0, nil
	}
	return last, nil
}

// eachExpected visits the series of a selector, with the result of lacksAfter.
func (w *worker) eachExpected(ctx context.Context, x expectation, s selector, visit func(labels.Labels, model.Time)) error {
	from := x.since.Add(-2 * lookback)
	if x.at.Before(from) {
		return nil
	}
	return w.inputReader().Select(ctx, w.key.Tenant, from.UnixMilli(), x.at.UnixMilli(), func(series storage.Series) error {
		last, err := x.lacksAfter(series, s.inRange)
		visit(series.Labels(), last)
		return err
	}, s.matchers...)
}

// findLacking returns the hashes of the results whose series lack samples, with the timestamp after which they do.
func (w *worker) findLacking(ctx context.Context, x expectation, inputs []selector, results promql.Vector) (map[uint64]model.Time, error) {
	names := map[string]bool{}
	for _, result := range results {
		result.Metric.Range(func(l labels.Label) { names[l.Name] = true })
	}
	delete(names, model.MetricNameLabel)
	ctx, cancel := context.WithTimeout(ctx, w.cfg.Timing.Stretch(maxSearch))
	defer cancel()
	indexes := make([]inputIndex, len(inputs))
	for i, input := range inputs {
		indexes[i] = inputIndex{names: slices.Sorted(maps.Keys(names)), byNames: map[string]map[uint64]model.Time{}}
		if err := w.eachExpected(ctx, x, input, indexes[i].add); err != nil {
			return nil, err
		}
	}
	lacking := map[uint64]model.Time{}
	for _, result := range results {
		if last := resultLacksAfter(result.Metric, inputs, indexes); last != 0 {
			lacking[result.Metric.Hash()] = last
		}
	}
	return lacking, nil
}

// resultLacksAfter combines a result's inputs. If no series of an input agrees with the result, as after label_replace
// or a join, all of them count, unless the result stems from another operand of "or".
func resultLacksAfter(result labels.Labels, inputs []selector, indexes []inputIndex) (first model.Time) {
	var alternatives model.Time
	explained := false
	for i, index := range indexes {
		last, agrees := index.lacksAfter(result)
		switch {
		case agrees:
			first = earliest(first, last)
			explained = explained || inputs[i].inOr
		case inputs[i].inOr:
			alternatives = earliest(alternatives, index.all)
		default:
			first = earliest(first, index.all)
		}
	}
	if explained {
		return first
	}
	return earliest(first, alternatives)
}

// An inputIndex finds the series of a selector from which a result may stem: the ones that agree with it in all common
// labels.
type inputIndex struct {
	names []string // of the results' labels
	// byNames holds the results of lacksAfter by the names of the common labels, and then by their hash.
	byNames map[string]map[uint64]model.Time
	all     model.Time
}

const nameSeparator = "\xff"

func (x *inputIndex) add(series labels.Labels, last model.Time) {
	common := slices.DeleteFunc(slices.Clone(x.names), func(name string) bool { return !series.Has(name) })
	key := strings.Join(common, nameSeparator)
	if x.byNames[key] == nil {
		x.byNames[key] = map[uint64]model.Time{}
	}
	hash, _ := series.HashForLabels(nil, common...)
	x.byNames[key][hash] = earliest(x.byNames[key][hash], last)
	x.all = earliest(x.all, last)
}

func (x *inputIndex) lacksAfter(result labels.Labels) (first model.Time, agrees bool) {
	for key, byHash := range x.byNames {
		hash, _ := result.HashForLabels(nil, strings.Split(key, nameSeparator)...)
		last, found := byHash[hash]
		agrees = agrees || found
		first = earliest(first, last)
	}
	return first, agrees
}

// earliest ignores zero.
func earliest(a, b model.Time) model.Time {
	if a == 0 || b == 0 {
		return a + b
	}
	return min(a, b)
}
