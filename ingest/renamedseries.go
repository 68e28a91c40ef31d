package ingest

import (
	"context"
	"slices"
	"time"

	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/view"
)

// At the raise to cluster version 11, series gain the labels that keep their sources apart. A write then ends the
// series under their former labels with stale markers, so that sums count them once, and passes on their places in the
// series limit. The replicas are asked which former series exist, so a node keeps no state for this.

const (
	// renamingTime is how long a series can stay in the head after its last sample.
	renamingTime = 3 * time.Hour
	// lookback is how long queries return a series after its last sample.
	lookback = 5 * time.Minute
)

// renames reports whether series may still be active under their labels from before cluster version 11.
func renames(v *view.View, now time.Time) bool {
	return v.SourceLabelsFrom != 0 && v.Now(now).Sub(time.UnixMilli(v.SourceLabelsFrom)) < renamingTime
}

// formerSeries holds the former series of a batch.
type formerSeries struct {
	// markers has a stale marker for each former series, at the first timestamp of its successor.
	markers *batch
	// successors has the hash of the new labels for each series of markers.
	successors []uint64
}

// endFormer writes the stale markers for those former series of a request that exist, and returns the value of
// Request.Active. A failure is not reported, because the sender's next request repeats the markers.
func (i *Ingester) endFormer(ctx context.Context, r quorum.Request, former *formerSeries) []bool {
	raised := time.UnixMilli(r.View.SourceLabelsFrom)
	markers := former.markers.wire
	kept := make([]bool, len(markers.Series))
	for n, s := range markers.Series {
		kept[n] = markers.FirstTime(s) <= raised.Add(lookback).UnixMilli()
	}
	if r.Tenant.Limits.ActiveSeries == 0 && !slices.Contains(kept, true) {
		return nil
	}
	ending := quorum.Request{ID: r.ID, Tenant: r.Tenant, View: r.View, Batch: markers, Frames: former.markers.frames, MayBeStored: true, Exempt: true}
	exists := i.writer.FindWritten(ctx, ending, raised.Add(-renamingTime))
	continues := map[uint64]bool{}
	for n, hash := range former.successors {
		continues[hash] = continues[hash] || exists[n]
	}
	active := make([]bool, len(r.Batch.Series))
	isWritten := map[uint64]bool{} // a standby's series may have been removed
	for n, s := range r.Batch.Series {
		active[n] = continues[s.Hash]
		isWritten[s.Hash] = true
	}
	for n, hash := range former.successors {
		kept[n] = kept[n] && exists[n] && isWritten[hash]
	}
	if !slices.Contains(kept, true) {
		return active
	}
	markers.Keep(kept)
	i.writer.Write(ctx, ending)
	if r.Tenant.Limits.ActiveSeries > 0 {
		i.writer.Uncount(ctx, ending)
	}
	return active
}
