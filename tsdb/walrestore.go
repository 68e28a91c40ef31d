package tsdb

import (
	"context"
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/tsdb/torn"
	"github.com/muster-metrics/muster/tsdb/walcheck"
)

// restoreBatch is the number of logged samples that are compared with the TSDB at a time.
const restoreBatch = 1 << 15

// logsUnchecked reports whether a release up to 0.5.0 may have written the head's logs. The loss of the WBL
// removes the manifest's entry for the head, so the WAL is then checked in any case.
func (v *inventory) logsUnchecked() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.Head != nil && !v.Head.Checked || v.Lost.WBL && !v.Lost.WAL
}

// restoreSkipped appends the logged samples that the replay has skipped (see package walcheck). If there are any,
// it marks the logs as incomplete, so that they are replaced. After a crash, the next opening repeats both steps.
// The engine must have no other user yet.
func (e *engine) restoreSkipped(ctx context.Context) error {
	ix, err := e.db.Head().Index()
	if err != nil {
		return err
	}
	defer ix.Close()
	r := restoration{engine: e}
	filter := newDeletedFilter(e)
	err = walcheck.Run(ctx, e.dir, ix, e.cfg.BlockDuration.Milliseconds()/2, func(s walcheck.Sample) error {
		raw := LabelBytes(s.Labels)
		if filter.discards(raw, s.T) {
			return nil
		}
		r.batch = append(r.batch, deferredSample{
			labels: string(raw), hash: s.Labels.Hash(), i: len(r.batch), t: s.T, sampleValue: sampleValue{s.V, s.H, s.FH}, logged: true,
		})
		if len(r.batch) < restoreBatch {
			return nil
		}
		return r.flush(ctx)
	})
	if err == nil {
		err = r.flush(ctx)
	}
	if err != nil {
		return fmt.Errorf("check the WAL of an earlier release: %w", err)
	}
	if r.restored > 0 {
		e.cfg.Log.Warn("restored samples that WAL replay had skipped", "tenant", e.key.Tenant, "samples", r.restored)
	}
	return syncLogs(e.dir, map[string]int{}, e.cfg.fsync) // an interrupted attempt may have appended the samples
}

// restoration is the progress of restoreSkipped.
type restoration struct {
	engine   *engine
	batch    []deferredSample
	restored int
}

// flush appends the samples of the batch that the TSDB lacks.
func (r *restoration) flush(ctx context.Context) error {
	e, batch := r.engine, r.batch
	if len(batch) == 0 {
		return nil
	}
	r.batch = r.batch[:0]
	sortDeferred(batch)
	out := make([]Outcome, len(batch))
	absent, err := e.readBack(ctx, batch, true, out)
	if err != nil { // a damaged block must not keep the tenant closed, and duplicates are harmless
		absent = slices.DeleteFunc(batch, func(s deferredSample) bool { return s.held || s.differs })
	}
	if len(absent) == 0 {
		return nil
	}
	if err := torn.Incomplete.Set(e.dir); err != nil {
		return err
	}
	r.restored += len(absent)
	return e.appendAbsent(ctx, absent, out)
}
