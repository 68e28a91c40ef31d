package ruler

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"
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
		reason := w.lateSource(ctx, due, CheckpointMetric, PartialCheckpointMetric)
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

// lateSource describes a source that lacks one of the given checkpoints before an evaluation, or returns "".
func (w *worker) lateSource(ctx context.Context, at time.Time, checkpoints ...string) string {
	ctx, cancel := context.WithTimeout(ctx, w.cfg.Timing.Stretch(maxSearch))
	defer cancel()
	isRead := func(r rulefmt.Rule) bool { return w.group.reads[r.Record] }
	for _, d := range w.Definitions(w.cfg.State(), w.key.Tenant) {
		if d.Key != w.key && slices.ContainsFunc(d.Spec.Rules, isRead) && w.isBehind(ctx, d, at, checkpoints) {
			return fmt.Sprintf("waiting for the results of group %q in namespace %q", excerpt(d.Group), d.Namespace)
		}
	}
	return ""
}

// isBehind reports whether a group has an unfinished evaluation before the given time, or the search has timed out.
func (w *worker) isBehind(ctx context.Context, d Definition, at time.Time, checkpoints []string) bool {
	since, behind := at.Add(-d.Interval()).UnixMilli(), true
	err := w.cfg.Reader.Select(ctx, d.Tenant, since, w.cfg.Now().UnixMilli(), func(series storage.Series) error {
		return eachSample(series, func(s promql.Sample) { behind = behind && s.T < since })
	}, oneOf(model.MetricNameLabel, checkpoints...), oneOf("group", d.Group), oneOf("namespace", d.Namespace))
	return (err == nil && behind) || ctx.Err() != nil
}
