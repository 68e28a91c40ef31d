package backfill

import (
	"context"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/api/seriesretention"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/remote"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

// MarginMs is how long before their expiry samples count as expired.
const MarginMs = state.Day / 24

// Expired selects the samples that have expired, or are about to. A record's ID is 0, unless it is a step in the
// control state.
type Expired deleted.Set

// ExpiredOf joins the tenant's retention, its series_retention and the steps of its former lists. expiredMs is 0 for an
// unlimited retention.
func ExpiredOf(expiredMs int64, expiring, deletions ship.Deletions, marginMs int64) (Expired, error) {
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
	steps, err := slices.DeleteFunc(slices.Clone(deletions), func(d ship.Deletion) bool { return !d.IsExpiry() }).Compile()
	return Expired(append(all, steps...)), err
}

// ExpiredError is the refusal of a time whose inputs or results have expired, or are about to.
type ExpiredError struct {
	// Subject names the inputs or results.
	Subject string
	// FirstMs is the earliest start that is possible for them.
	FirstMs int64
	// Step is the ID of a step of a former series_retention that alone would remove the results, or 0.
	Step uint64
}

func (e *ExpiredError) Error() string {
	return fmt.Sprintf("%s have expired, or are about to, for the times before %s", e.Subject, remote.TimeText(e.FirstMs))
}

// checkResult returns an error if a series' sample would expire.
func (x Expired) checkResult(series labels.Labels, t int64) error {
	var refusal *ExpiredError
	for _, r := range x {
		if r.MaxTime < t || !r.Matches(series) {
			continue
		}
		if refusal == nil { // the current list precedes the steps
			refusal = &ExpiredError{Subject: "its results", Step: r.ID}
		}
		refusal.FirstMs = max(refusal.FirstMs, r.MaxTime+1)
	}
	if refusal == nil {
		return nil
	}
	return refusal
}

// checkInputs returns an error if a rule would read expired times of a selector. A record that selects only some of its
// series counts if the tenant has such a series.
func (o Options) checkInputs(ctx context.Context) error {
	var refusal *ExpiredError
	for _, rule := range o.Rules {
		for _, read := range rule.reads {
			for _, r := range o.Expired {
				first := r.MaxTime + read.Reach.Milliseconds()
				some, applies := seriesretention.Overlap(read.Matchers, r.Matchers)
				if !some || first <= o.StartMs || (refusal != nil && first <= refusal.FirstMs) {
					continue
				}
				if !applies {
					var err error
					if applies, err = o.Client.MayHaveSeries(ctx, slices.Concat(read.Matchers, r.Matchers), o.StartMs-read.Reach.Milliseconds(), o.NowMs); err != nil {
						return err
					}
				}
				if applies {
					refusal = &ExpiredError{Subject: "the inputs of rule " + state.Quote(rule.Name()), FirstMs: first}
				}
			}
		}
	}
	if refusal == nil {
		return nil
	}
	return refusal
}

// Recheck returns an error if inputs have expired during a run. o.Expired must be current, and have no margin.
func (o Options) Recheck(ctx context.Context) error { return o.checkInputs(ctx) }
