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

// searchWait is the time for which a group, and so its alerts, waits for a search. A longer search continues beside it.
const searchWait = time.Second

// watermarks records how far the inputs of a group's recording rules have arrived during one incident.
type watermarks struct {
	since        time.Time // start of the incident
	group        *group
	dependencies *dependencies
	byRule       map[*rule]ruleInputs
	// search receives the result of the running search. It is nil between searches.
	search chan searchResult
	last   searchResult
	// resumedAt is the time of the first search that found a sample from after the start of the incident. It belongs
	// to the running search, like watermark.doubtful.
	resumedAt time.Time
}

// A searchResult holds raised watermarks. They take effect together, so that no rule overtakes a rule that it reads.
type searchResult struct {
	until map[*watermark]model.Time
	ended time.Time
	took  time.Duration
}

// ruleInputs holds the watermarks of the series that a recording rule reads, also through other rules.
type ruleInputs struct {
	sent []*watermark
	// recorded covers the results of other groups, whose checkpoints do not show the rules that are ahead.
	recorded []*watermark
}

// A watermark is the time up to which a selector's series are complete.
type watermark struct {
	matchers  []*labels.Matcher
	offset    time.Duration
	ofResults bool
	until     model.Time
	// doubtful holds the time at which a search first found the last sample of each doubtful series; see readWatermark.
	doubtful map[sampleID]time.Time
}

type sampleID struct {
	series uint64
	at     model.Time
}

func lacks(sampleTime time.Time, marks ...*watermark) bool {
	return slices.ContainsFunc(marks, func(m *watermark) bool { return m.until.Time().Before(sampleTime.Add(-m.offset)) })
}

func newWatermarks(g *group, d *dependencies, since time.Time) *watermarks {
	all := &watermarks{since: since, group: g, dependencies: d, byRule: map[*rule]ruleInputs{}}
	known := map[string]*watermark{}
	share := func(m *watermark) *watermark {
		key := fmt.Sprint(m.matchers, m.offset, m.ofResults)
		known[key] = cmp.Or(known[key], m)
		return known[key]
	}
	for _, r := range g.rules {
		if r.alerting != nil {
			continue
		}
		var inputs ruleInputs
		recorded := map[string]bool{}
		d.walk(r.spec.Expr, recorded, func(s selector) bool {
			if !d.isResult(labels.FromStrings(model.MetricNameLabel, s.name())) {
				inputs.sent = append(inputs.sent, share(&watermark{matchers: s.matchers, offset: s.offset}))
			}
			return true
		})
		for name := range recorded {
			if slices.ContainsFunc(d.recordings[name], func(source recording) bool { return source.group != g.Key }) {
				metric := []*labels.Matcher{oneOf(model.MetricNameLabel, name)}
				inputs.recorded = append(inputs.recorded, share(&watermark{matchers: metric, ofResults: true}))
			}
		}
		all.byRule[r] = inputs
	}
	return all
}

// lack reports whether the last search has not shown that the senders' series of a rule have passed the given time.
func (all *watermarks) lack(r *rule, sampleTime time.Time) bool {
	if all == nil {
		return true
	}
	inputs, known := all.byRule[r]
	return !known || lacks(sampleTime, inputs.sent...)
}

// inputsHavePassed reports whether the inputs of some recording rules have passed the given time, despite an incident.
func (w *worker) inputsHavePassed(ctx context.Context, rules []*rule, since, sampleTime time.Time) bool {
	all := w.watermarks
	if d := w.dependencies(); all == nil || !all.since.Equal(since) || all.group != w.group || all.dependencies != d {
		all = newWatermarks(w.group, d, since)
		w.watermarks = all
	}
	select {
	case result := <-all.search:
		all.apply(result)
	default:
	}
	latest := w.group.stepAt(w.last).sampleTime
	needed := map[*watermark]bool{}
	for _, r := range rules {
		for _, m := range slices.Concat(all.byRule[r].sent, all.byRule[r].recorded) {
			if lacks(sampleTime, m) || lacks(latest, m) { // some rules may be ahead of the others
				needed[m] = true
			}
		}
	}
	pause := w.cfg.Timing.Interval(maxBackoff)
	if w.arrivals().Newest.Time().Before(sampleTime) { // probably no sender has returned
		pause = max(pause, w.group.Interval())
	}
	if len(needed) > 0 && all.search == nil && time.Since(all.last.ended) >= max(pause, all.last.took) {
		w.searchWatermarks(ctx, needed)
	}
	return !slices.ContainsFunc(rules, func(r *rule) bool { return all.lack(r, sampleTime) })
}

// searchWatermarks raises some watermarks. Their order is random, so that searches that time out still reach all of them.
func (w *worker) searchWatermarks(ctx context.Context, needed map[*watermark]bool) {
	all := w.watermarks
	done := make(chan searchResult, 1)
	all.search = done
	w.running.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, w.cfg.State().QuerySettings().Timeout)
		defer cancel()
		began := time.Now()
		raised := map[*watermark]model.Time{}
		for m := range needed {
			if until, found := w.readWatermark(ctx, all, m); found {
				raised[m] = until
			}
		}
		done <- searchResult{raised, time.Now(), time.Since(began)}
	})
	select {
	case result := <-done:
		all.apply(result)
	case <-time.After(searchWait):
	}
}

func (all *watermarks) apply(result searchResult) {
	for m, until := range result.until {
		m.until = until
	}
	all.last = result
	all.search = nil
}

// readWatermark reads a selector's series. After an error it returns false, so the rules keep waiting.
//
// A series was current if, at the start of the incident, its next sample could still arrive in time for the rule. A
// slightly older series, or a series that began later, is doubtful: it may have ended without a stale marker. It counts
// until its sender has had time to retry, and for as long as its samples keep arriving.
func (w *worker) readWatermark(ctx context.Context, all *watermarks, m *watermark) (model.Time, bool) {
	now := w.cfg.Now()
	since := model.Time(all.since.UnixMilli())
	currentFrom := since.Add(-max(all.group.QueryOffset()+m.offset, usualDelivery))
	doubtfulFrom := min(currentFrom, since.Add(-maxDelivery))
	mayRetry := all.resumedAt.IsZero() || now.Sub(all.resumedAt) < arrivals.MaxBackoff
	newest := w.arrivals().Newest
	until := model.Latest
	doubtful := map[sampleID]time.Time{}
	err := w.inputReader().Select(ctx, w.key.Tenant, int64(doubtfulFrom.Add(-2*lookback)), now.UnixMilli(), func(series storage.Series) error {
		if all.dependencies.isResult(series.Labels()) != m.ofResults {
			return nil
		}
		x, err := extentOf(series)
		if !m.ofResults {
			newest = max(newest, x.last)
		}
		switch {
		case x.ended:
		case m.ofResults || (x.first <= since && x.next >= currentFrom):
			until = min(until, x.completeUntil)
		case x.next >= doubtfulFrom:
			id := sampleID{series.Labels().Hash(), x.last}
			doubtful[id] = cmp.Or(m.doubtful[id], now)
			if mayRetry || now.Sub(doubtful[id]) < arrivals.MaxBackoff {
				until = min(until, x.completeUntil)
			}
		}
		return err
	}, m.matchers...)
	if err != nil {
		return 0, false
	}
	if all.resumedAt.IsZero() && newest > since {
		all.resumedAt = now
	}
	m.doubtful = doubtful
	mayBegin := mayRetry || m.ofResults // a backlog may begin the selector's first series
	return min(until, newest), until != model.Latest || !mayBegin
}

// An extent describes the timestamps of a series.
type extent struct {
	first, last model.Time
	// next is the usual time of the next sample. Even with jitter, no sample is due before completeUntil.
	next, completeUntil model.Time
	ended               bool // by a stale marker
}

func extentOf(series storage.Series) (x extent, err error) {
	var recent [5]time.Duration
	count := 0
	err = eachSample(series, func(s promql.Sample) {
		at := model.Time(s.T)
		if x.first == 0 {
			x.first = at
		} else {
			recent[count%len(recent)] = at.Sub(x.last)
			count++
		}
		x.last = at
		x.ended = isStale(s)
	})
	x.next = x.last.Add(defaultInterval)
	x.completeUntil = x.last
	if pauses := recent[:min(count, len(recent))]; len(pauses) > 0 {
		slices.Sort(pauses)
		x.next = x.last.Add(pauses[len(pauses)/2])
		x.completeUntil = x.last.Add(pauses[0] * 9 / 10)
	}
	return x, err
}
