package rulebackfill

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/api/seriesretention"
	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/cli/remote"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

// MarginMs is how long before their expiry samples count as expired.
const MarginMs = state.Day / 24

// replacementMs is the time that a replacement of results may take. By default, their erasure alone takes over three days.
const replacementMs = 7 * state.Day

// Expired selects the samples that have expired, or are about to. A record's ID is 0, unless it is a step in the
// control state.
type Expired deleted.Set

// ExpiredOf joins the tenant's retention, its series_retention and the steps of its former lists. expiredMs is 0 for an
// unlimited retention.
func ExpiredOf(expiredMs int64, expiring, deletions layout.Deletions, marginMs int64) (Expired, error) {
	all, err := expiring.Compile()
	if err != nil {
		return nil, err
	}
	if expiredMs > 0 {
		all = append(all, deleted.Record{MinTime: state.DeletionStart, MaxTime: expiredMs})
	}
	for i := range all {
		all[i].MaxTime += marginMs
	}
	steps, err := slices.DeleteFunc(slices.Clone(deletions), func(d layout.Deletion) bool { return !d.IsExpiry() }).Compile()
	return Expired(append(all, steps...)), err
}

// ExpiredError is the refusal of a time whose inputs or results have expired, or are about to.
type ExpiredError struct {
	// Subject names the inputs or results.
	Subject string
	// BeforeMs is the end of the refused times, or math.MaxInt64 if all times are refused.
	BeforeMs int64
	// Step is the ID of a step of a former series_retention that alone would remove the results, or 0.
	Step uint64
	// Alternatives lists the backfills that are possible instead.
	Alternatives []Alternative
}

// An Alternative is a backfill with a later start, with fewer rules, or both.
type Alternative struct {
	// Start is zero, and Rules is nil, if they stay as they are.
	Start time.Time
	Rules []string
}

func (e *ExpiredError) Error() string {
	if e.BeforeMs == math.MaxInt64 {
		return e.Subject + " have expired, or are about to, at the time in its @ modifier"
	}
	return fmt.Sprintf("%s have expired, or are about to, for the times before %s", e.Subject, remote.TimeText(e.BeforeMs))
}

// checkResult returns an error if a rule's sample would expire.
func (o Options) checkResult(rule *Rule, series labels.Labels, t int64) error {
	var refusal *ExpiredError
	for _, r := range o.Expired {
		if r.MaxTime < t || !r.Matches(series) {
			continue
		}
		if refusal == nil { // the current list precedes the steps
			refusal = &ExpiredError{Subject: "its results", Step: r.ID}
		}
		refusal.BeforeMs = max(refusal.BeforeMs, r.MaxTime+1)
	}
	if refusal == nil {
		return nil
	}
	refusal.Alternatives = o.alternatives(map[*Rule]int64{rule: refusal.BeforeMs})
	return refusal
}

// checkInputs returns an error if a rule would read times at which samples of a selector can have expired.
func (o Options) checkInputs(ctx context.Context) error {
	firsts := map[*Rule]int64{}
	refusal := &ExpiredError{}
	for _, rule := range o.Rules {
		for _, read := range rule.reads {
			first, err := o.firstTimeFor(ctx, read)
			if err != nil {
				return err
			}
			firsts[rule] = max(firsts[rule], first)
		}
		if firsts[rule] > refusal.BeforeMs {
			refusal = &ExpiredError{Subject: "the inputs of rule " + state.Quote(rule.Name()), BeforeMs: firsts[rule]}
		}
	}
	if refusal.BeforeMs == 0 {
		return nil
	}
	refusal.Alternatives = o.alternatives(firsts)
	return refusal
}

// firstTimeFor returns the first evaluation time at which a selector misses no expired sample, or 0 if the start is such a time.
func (o Options) firstTimeFor(ctx context.Context, read ruler.Read) (first int64, _ error) {
	oldest := o.StartMs - read.Reach.Milliseconds()
	if read.AtMs != nil {
		oldest = *read.AtMs - read.Reach.Milliseconds()
	}
	for _, r := range o.Expired {
		some, applies := seriesretention.Overlap(read.Matchers, r.Matchers)
		after := r.MaxTime + read.Reach.Milliseconds()
		if read.AtMs != nil {
			after = math.MaxInt64
		}
		if !some || r.MaxTime <= oldest || after <= first {
			continue
		}
		// A record that selects only some of the series counts if the tenant has such a series. In a tenant that cannot have
		// lost samples of these times, only the samples that are about to expire count.
		maxt := o.NowMs
		if r.MaxTime < o.OldestMs {
			applies = false
			maxt = r.MaxTime
		}
		if !applies {
			var err error
			if applies, err = o.Client.MayHaveSeries(ctx, slices.Concat(read.Matchers, r.Matchers), oldest, maxt); err != nil {
				return 0, err
			}
		}
		if applies {
			first = after
		}
	}
	return first, nil
}

// firstReplaceable returns the first time at which the rules of a name will still have their inputs after a replacement, or 0
// if the start is such a time.
func (o Options) firstReplaceable(ctx context.Context, name string) (first int64, _ error) {
	o.Expired = slices.Clone(o.Expired)
	for i, r := range o.Expired {
		if r.ID == 0 { // a step does not advance
			o.Expired[i].MaxTime += replacementMs
		}
	}
	for _, rule := range o.Rules {
		if rule.Name() != name {
			continue
		}
		for _, read := range rule.reads {
			after, err := o.firstTimeFor(ctx, read)
			if err != nil {
				return 0, err
			}
			first = max(first, after)
		}
	}
	return first, nil
}

// alternatives takes the first possible time of the refused rules.
func (o Options) alternatives(firsts map[*Rule]int64) (all []Alternative) {
	for _, rule := range o.Rules {
		for _, r := range o.Expired {
			if _, applies := seriesretention.Overlap(rule.results(), r.Matchers); applies && r.MaxTime >= max(o.StartMs, o.OldestMs) {
				firsts[rule] = max(firsts[rule], r.MaxTime+1)
			}
		}
	}
	end := time.UnixMilli(min(o.EndMs, o.NowMs))
	startOf := func(r *Rule) time.Time {
		return time.UnixMilli(min(firsts[r], o.NowMs)).Add(2 * time.Hour).Truncate(time.Hour) // the limit moves on meanwhile
	}
	isImpossible := func(r *Rule) bool { return firsts[r] > 0 && !startOf(r).Before(end) }
	later := Alternative{Rules: namesWithout(o.Rules, isImpossible)}
	for _, r := range o.Rules {
		if firsts[r] > 0 && slices.Contains(later.Rules, r.Name()) && startOf(r).After(later.Start) {
			later.Start = startOf(r)
		}
	}
	if !slices.ContainsFunc(o.Rules, isImpossible) {
		later.Rules = nil
	}
	if !later.Start.IsZero() {
		all = append(all, later)
	}
	if names := namesWithout(o.Rules, func(r *Rule) bool { return firsts[r] > 0 }); len(names) > 0 {
		all = append(all, Alternative{Rules: names})
	}
	return all
}
