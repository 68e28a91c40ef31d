package ruler

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
)

// maxSourceWait limits how long one catch-up waits for other groups, which may be stuck.
const maxSourceWait = 5 * time.Minute

// awaitSources keeps a group that catches up from overtaking its sources: the groups whose recorded series it reads.
// It would find these series empty, and resolve its alerts. It waits only for earlier evaluations, so groups that
// read each other cannot deadlock.
func (w *worker) awaitSources(ctx context.Context, due time.Time) error {
	if w.cfg.Now().Sub(due) <= lateAfter || w.isUnwrittenSince(due) { // PromQL's lookback covers a short delay
		return nil
	}
	defer w.update(func(p *progress) { p.waitsFor = "" })
	for w.sourceWait < maxSourceWait {
		began := time.Now()
		reason := w.lateSource(ctx, due, urgentRules)
		if reason == "" {
			break
		}
		w.update(func(p *progress) { p.waitsFor = reason })
		pause := w.cfg.Timing.Interval(minBackoff)
		w.sourceWait += time.Since(began) + pause
		if err := sleep(ctx, pause, nil); err != nil {
			return err
		}
		if len(w.outbox.queue) > 0 && w.confirm(ctx) == nil { // the source may be waiting for this group's checkpoint
			w.flush(ctx)
		}
	}
	return nil
}

// A source is a group whose results an evaluation needs.
type source struct {
	Key
	// since is the earliest checkpoint that suffices. It must be complete if a deferrable rule's results are needed.
	since    time.Time
	complete bool
}

func (w *worker) sourcesAt(at time.Time, which scope) (sources []source) {
	alerted := w.dependencies().alerted
	own := map[string]bool{}
	for _, r := range w.group.Spec.Rules {
		own[r.Record] = true
	}
	for _, d := range w.Definitions(w.cfg.State(), w.key.Tenant) {
		// Groups that record the same metric seem to read each other. Without leeway, only one of them could run at a time.
		s := source{Key: d.Key, since: at.Add(-2 * d.Interval())}
		isRead := false
		for _, r := range d.Spec.Rules {
			if !w.group.reads[r.Record] {
				continue
			}
			isRead = true
			s.complete = s.complete || (which == deferrableRules && !alerted[r.Record])
			if !own[r.Record] || d.Interval() > lateAfter {
				s.since = at.Add(-d.Interval())
			}
		}
		if isRead && d.Key != w.key {
			sources = append(sources, s)
		}
	}
	return sources
}

// lateSource describes a source with an unfinished evaluation that the rules of a scope need, or returns "". If the
// search times out, the sources count as late.
func (w *worker) lateSource(ctx context.Context, at time.Time, which scope) string {
	sources := w.sourcesAt(at, which)
	if len(sources) == 0 {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, w.cfg.Timing.Stretch(maxSearch))
	defer cancel()
	var groups []string
	for _, s := range sources {
		groups = append(groups, s.Group)
	}
	from := slices.MinFunc(sources, func(a, b source) int { return a.since.Compare(b.since) }).since
	newest := map[uint64]int64{} // by the hash of the checkpoint series
	err := w.cfg.Reader.Select(ctx, w.key.Tenant, from.UnixMilli(), w.cfg.Now().UnixMilli(), func(series storage.Series) error {
		hash := series.Labels().Hash()
		return eachSample(series, func(s promql.Sample) { newest[hash] = s.T })
	}, oneOf(model.MetricNameLabel, CheckpointMetric, PartialCheckpointMetric), oneOf("group", groups...))
	if err != nil && ctx.Err() == nil {
		return ""
	}
	for _, s := range sources {
		reached := newest[s.checkpointLabels(CheckpointMetric).Hash()]
		if !s.complete {
			reached = max(reached, newest[s.checkpointLabels(PartialCheckpointMetric).Hash()])
		}
		if reached < s.since.UnixMilli() {
			return fmt.Sprintf("waiting for the results of group %q in namespace %q", excerpt(s.Group), s.Namespace)
		}
	}
	return ""
}
