package ruler

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/cluster/arrivals"
)

// searchShare limits the searches for watermarks to the inverse share of a group's time, because its alerts wait.
const searchShare = 10

// watermarks records how far the inputs of a group's recording rules have arrived during one incident.
type watermarks struct {
	since        time.Time // start of the incident
	group        *group
	dependencies *dependencies
	bySelector   map[string]*watermark
	byRule       map[*rule]ruleInputs
	searchedAt   time.Time
	searchTook   time.Duration
}

// ruleInputs describes the series that a recording rule reads, also through other rules.
type ruleInputs struct {
	marks []*watermark
	// otherGroups is true if another group records some of the series.
	otherGroups bool
}

// A watermark is the time up to which a selector's series are complete. Only the series that were current before the
// incident count.
type watermark struct {
	matchers []*labels.Matcher
	offset   time.Duration
	until    model.Time
	// resumedAt is the time of the first search that found a sample from after the start of the incident.
	resumedAt time.Time
}

func (m *watermark) lacks(sampleTime time.Time) bool {
	return m.until.Time().Before(sampleTime.Add(-m.offset))
}

func newWatermarks(g *group, d *dependencies, since time.Time) watermarks {
	all := watermarks{since: since, group: g, dependencies: d, bySelector: map[string]*watermark{}, byRule: map[*rule]ruleInputs{}}
	for _, r := range g.rules {
		if r.alerting != nil {
			continue
		}
		var inputs ruleInputs
		recorded := map[string]bool{}
		d.walk(r.spec.Expr, recorded, func(s selector) bool {
			if d.isResult(s.name()) {
				return true
			}
			key := fmt.Sprint(s.matchers, s.offset)
			if all.bySelector[key] == nil {
				all.bySelector[key] = &watermark{matchers: s.matchers, offset: s.offset}
			}
			inputs.marks = append(inputs.marks, all.bySelector[key])
			return true
		})
		for name := range recorded {
			if slices.ContainsFunc(d.recordings[name], func(source recording) bool { return source.group != g.Key }) {
				inputs.otherGroups = true
			}
		}
		all.byRule[r] = inputs
	}
	return all
}

// lack reports whether the last search has not shown that all inputs of a recording rule have passed the given time.
func (all *watermarks) lack(r *rule, sampleTime time.Time) bool {
	inputs, known := all.byRule[r]
	return !known || slices.ContainsFunc(inputs.marks, func(m *watermark) bool { return m.lacks(sampleTime) })
}

// inputsHavePassed reports whether the inputs of some recording rules have passed the given time, despite an incident.
func (w *worker) inputsHavePassed(ctx context.Context, rules []*rule, since, sampleTime time.Time) bool {
	all := &w.watermarks
	if d := w.dependencies(); !all.since.Equal(since) || all.group != w.group || all.dependencies != d {
		*all = newWatermarks(w.group, d, since)
	}
	latest := w.group.stepAt(w.last).sampleTime
	needed := map[*watermark]bool{}
	for _, r := range rules {
		for _, m := range all.byRule[r].marks {
			if m.lacks(sampleTime) || m.lacks(latest) { // some rules may be ahead of the others
				needed[m] = true
			}
		}
	}
	pause := w.cfg.Timing.Interval(maxBackoff)
	if w.arrivals().Newest.Time().Before(sampleTime) { // probably no sender has returned
		pause = max(pause, w.group.Interval())
	}
	if len(needed) > 0 && time.Since(all.searchedAt) >= max(pause, searchShare*all.searchTook) {
		w.searchWatermarks(ctx, needed)
	}
	return !slices.ContainsFunc(rules, func(r *rule) bool { return all.lack(r, sampleTime) })
}

// searchWatermarks raises some watermarks. Their order is random, so that searches that time out still reach all of them.
func (w *worker) searchWatermarks(ctx context.Context, needed map[*watermark]bool) {
	ctx, cancel := context.WithTimeout(ctx, w.cfg.Timing.Stretch(maxSearch))
	defer cancel()
	all := &w.watermarks
	all.searchedAt = time.Now()
	for m := range needed {
		if ctx.Err() == nil {
			w.raise(ctx, m)
		}
	}
	all.searchTook = time.Since(all.searchedAt)
}

// raise reads the series of a watermark. After an error the watermark stays, so its rules keep waiting.
func (w *worker) raise(ctx context.Context, m *watermark) {
	since := model.Time(w.watermarks.since.UnixMilli())
	now := w.cfg.Now()
	// A series was current if its next sample could still arrive in time for the rule. If that sample was a little older,
	// the series has either ended, or belongs to a sender that is always late.
	currentFrom := since.Add(-max(w.group.QueryOffset()+m.offset, usualDelivery))
	doubtfulFrom := min(currentFrom, since.Add(-maxDelivery))
	current, doubtful := model.Latest, model.Latest
	tenantNewest := w.arrivals().Newest
	var newest model.Time
	err := w.cfg.Reader.Select(ctx, w.key.Tenant, int64(since.Add(-2*lookback)), now.UnixMilli(), func(series storage.Series) error {
		if w.watermarks.dependencies.isResult(series.Labels().Get(model.MetricNameLabel)) {
			return nil
		}
		x, err := extentOf(series)
		newest = max(newest, x.last)
		switch {
		case x.ended || x.first > since:
		case x.latestNext() >= currentFrom:
			current = min(current, x.completeUntil())
		case x.latestNext() >= doubtfulFrom:
			doubtful = min(doubtful, x.completeUntil())
		}
		return err
	}, m.matchers...)
	if err != nil {
		return
	}
	if m.resumedAt.IsZero() && newest > since {
		m.resumedAt = now
	}
	if m.resumedAt.IsZero() || now.Sub(m.resumedAt) < arrivals.MaxBackoff { // a late sender has not had to retry yet
		current = min(current, doubtful)
	}
	m.until = min(current, max(newest, tenantNewest)) // the backlog may also begin new series
}

// An extent describes the timestamps of a series.
type extent struct {
	first, last model.Time
	// shortest and longest are pauses between two samples, or 0 for a single sample.
	shortest, longest time.Duration
	ended             bool // by a stale marker
}

func extentOf(series storage.Series) (x extent, err error) {
	err = eachSample(series, func(s promql.Sample) {
		at := model.Time(s.T)
		if x.first == 0 {
			x.first = at
		} else {
			pause := at.Sub(x.last)
			x.shortest = min(cmp.Or(x.shortest, pause), pause)
			x.longest = max(x.longest, pause)
		}
		x.last = at
		x.ended = isStale(s)
	})
	return x, err
}

// completeUntil returns the time before which no further sample is due. It allows a tenth for jitter.
func (x extent) completeUntil() model.Time { return x.last.Add(x.shortest * 9 / 10) }

// latestNext returns the latest timestamp that the next sample usually has.
func (x extent) latestNext() model.Time { return x.last.Add(cmp.Or(x.longest, defaultInterval)) }
