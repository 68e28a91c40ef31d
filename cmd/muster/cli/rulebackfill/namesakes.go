package rulebackfill

import (
	"cmp"
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/tombstones"
)

const (
	// maxSelectorValues limits the values of one label by which a selector is narrowed.
	maxSelectorValues = 100
	// maxOrphanTimes limits the additional evaluations of each rule in a day.
	maxOrphanTimes = 100
)

// A seriesSet holds labels by their hash.
type seriesSet map[uint64]labels.Labels

// namesakes divides one day's series of a metric among the rules that record it, so that each rule reads only its own
// stored results, and those that no rule yields.
type namesakes struct {
	mint, maxt int64
	yielded    map[*Rule]seriesSet
	yielders   map[uint64][]*Rule
	// times has the times around those at which any rule yields a series.
	times map[uint64]tombstones.Intervals
	// unclaimed has the series with a stored result at another time.
	unclaimed seriesSet
}

// A claim is the part of a metric's series that concerns one rule.
type claim struct {
	series seriesSet
	// sharing holds the siblings that yield some of the series too.
	sharing []*Rule
}

// claimOf returns the claim of a rule with siblings in an inclusive time range, which is the same for all its namesakes.
func (b *run) claimOf(ctx context.Context, r *Rule, mint, maxt int64) (*claim, error) {
	all := b.namesakes[r.Name()]
	if all == nil {
		var err error
		if all, err = b.divide(ctx, r.Name(), mint, maxt); err != nil {
			return nil, err
		}
		b.namesakes[r.Name()] = all
	}
	own := all.yielded[r]
	if len(r.parents) > 0 { // they may have got results since
		var err error
		if own, err = b.yieldedBy(ctx, r, all); err != nil {
			return nil, err
		}
	}
	c := &claim{series: maps.Clone(all.unclaimed)}
	maps.Copy(c.series, own)
	sharing := map[*Rule]bool{}
	for hash := range c.series {
		for _, other := range all.yielders[hash] {
			sharing[other] = true
		}
	}
	for _, sibling := range r.siblings {
		if sharing[sibling] {
			c.sharing = append(c.sharing, sibling)
		}
	}
	return c, nil
}

func (b *run) divide(ctx context.Context, name string, mint, maxt int64) (*namesakes, error) {
	rules := slices.DeleteFunc(slices.Clone(b.Rules), func(r *Rule) bool { return r.Name() != name || len(r.siblings) == 0 })
	marginMs := int64(lookbackMs) // covers the results that readStored adds at both ends
	for _, r := range rules {
		marginMs = max(marginMs, 2*r.group.Interval().Milliseconds())
	}
	all := &namesakes{
		mint: mint - marginMs, maxt: min(min(maxt, b.EndMs)+marginMs, b.NowMs),
		yielded: map[*Rule]seriesSet{}, yielders: map[uint64][]*Rule{}, times: map[uint64]tombstones.Intervals{}, unclaimed: seriesSet{},
	}
	for _, r := range rules {
		series, err := b.yieldedBy(ctx, r, all)
		if err != nil {
			return nil, err
		}
		all.yielded[r] = series
		for hash := range series {
			all.yielders[hash] = append(all.yielders[hash], r)
		}
	}
	orphanTimes, err := b.findUnclaimed(ctx, name, all)
	for i := 0; i < len(rules) && err == nil; i++ {
		err = b.findShortResults(ctx, rules[i], all, orphanTimes)
	}
	return all, err
}

// findUnclaimed sets all.unclaimed. It returns the first timestamps of the series that no rule yields at all.
func (b *run) findUnclaimed(ctx context.Context, name string, all *namesakes) (orphanTimes []int64, _ error) {
	b.inputs.reset()
	q, err := b.inputs.queryable(querier{}).Querier(all.mint, all.maxt)
	if err != nil {
		return nil, err
	}
	defer q.Close()
	set := q.Select(ctx, true, nil, labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, name))
	for set.Next() {
		ls := set.At().Labels()
		s := storedSeries{it: set.At().Iterator(nil)}
		times := all.times[ls.Hash()]
		for s.advance(); s.next.T <= all.maxt; s.advance() {
			for len(times) > 0 && times[0].Maxt < s.next.T {
				times = times[1:]
			}
			if s.next.T < all.mint || isStale(s.next) || len(times) > 0 && times[0].InBounds(s.next.T) {
				continue
			}
			all.unclaimed[ls.Hash()] = ls.Copy()
			if all.yielders[ls.Hash()] == nil {
				orphanTimes = append(orphanTimes, s.next.T)
			}
			break
		}
	}
	slices.Sort(orphanTimes)
	return slices.Compact(orphanTimes), cmp.Or(set.Err(), b.inputs.err)
}

// findShortResults adds a rule to the yielders of the unclaimed series that it yields only between its own times, as
// another evaluator has recorded them.
func (b *run) findShortResults(ctx context.Context, r *Rule, all *namesakes, times []int64) error {
	b.inputs.reset()
	e := newEvaluator(r, b, r.group.Interval().Milliseconds())
	defer e.close()
	for _, t := range times[:min(len(times), maxOrphanTimes)] {
		e.untilMs = t
		found, err := e.at(ctx, t)
		if err != nil {
			return err
		}
		for hash := range found.samples {
			if !slices.Contains(all.yielders[hash], r) {
				all.yielders[hash] = append(all.yielders[hash], r)
			}
		}
	}
	return nil
}

// yieldedBy returns the series that a rule yields at its times, and adds those to all.times.
func (b *run) yieldedBy(ctx context.Context, r *Rule, all *namesakes) (seriesSet, error) {
	b.inputs.reset()
	intervalMs := r.group.Interval().Milliseconds()
	e := newEvaluator(r, b, intervalMs)
	defer e.close()
	e.untilMs = all.maxt
	series := seriesSet{}
	for t := r.group.SampleTimeFrom(all.mint); t <= all.maxt; t += intervalMs {
		found, err := e.at(ctx, t)
		if err != nil {
			return nil, err
		}
		for hash, s := range found.samples {
			series[hash] = s.Metric
			all.times[hash] = all.times[hash].Add(tombstones.Interval{Mint: t - intervalMs + 1, Maxt: t + intervalMs - 1})
		}
	}
	return series, nil
}

// narrow returns the matchers that all series of the claim match.
func (c *claim) narrow() (selector []*labels.Matcher) {
	values := map[string]map[string]bool{}
	for _, ls := range c.series {
		ls.Range(func(l labels.Label) { values[l.Name] = map[string]bool{} })
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		for _, ls := range c.series {
			values[name][regexp.QuoteMeta(ls.Get(name))] = true
		}
		if name == model.MetricNameLabel || len(values[name]) > maxSelectorValues {
			continue
		}
		if m, err := labels.NewMatcher(labels.MatchRegexp, name, strings.Join(slices.Sorted(maps.Keys(values[name])), "|")); err == nil {
			selector = append(selector, m)
		}
	}
	return selector
}
