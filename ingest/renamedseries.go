package ingest

import (
	"context"
	"slices"
	"time"

	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
)

// At the raise to cluster version 11, series gain the labels that keep their sources apart. A write then ends the
// series under their former labels with stale markers, so that sums count them once, and passes on their places in the
// series limit. The replicas are asked which former series exist, so a node keeps no state for this.

const (
	// lookback is how long queries return a series after its last sample.
	lookback = 5 * time.Minute
	// raiseLag is the time within which the nodes apply the raise.
	raiseLag = time.Second
)

// formerSeries holds the former series of a batch.
type formerSeries struct {
	// markers has a stale marker for each former series, at the first timestamp of its successor.
	markers *batch
	// successors has the hash of the new labels for each series of markers.
	successors []uint64
}

// endFormer writes the stale markers for the former series of a request, and returns the value of Request.Active. A
// failure is not reported, because the sender's next request repeats the markers.
//
// A former series is left alone if it has a sample from after the raise: either its marker, or a sample of a sender
// that has not been renamed.
func (i *Ingester) endFormer(ctx context.Context, r quorum.Request, former *formerSeries) []bool {
	raised := time.UnixMilli(r.View.SourceLabelsFrom)
	markers := former.markers.wire
	isLimited := r.Tenant.Limits.HasSeriesLimit()
	isVisible := func(s wire.Series) bool { return markers.FirstTime(s) <= raised.Add(lookback).UnixMilli() }
	if len(markers.Series) == 0 || !isLimited && !slices.ContainsFunc(markers.Series, isVisible) {
		return nil
	}
	ending := quorum.Request{ID: r.ID, Tenant: r.Tenant, View: r.View, Batch: markers, Frames: former.markers.frames, MayBeStored: true, Exempt: true}
	exists, _ := i.writer.FindWritten(ctx, ending, raised.Add(-view.RenamingTime))
	if !slices.Contains(exists, true) {
		return nil
	}
	senderAhead := max(time.UnixMilli(markers.Newest).Sub(r.View.Now(i.cfg.Now())), 0)
	_, isRecent := i.writer.FindWritten(ctx, ending, raised.Add(raiseLag+senderAhead))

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
	kept := make([]bool, len(markers.Series))
	for n, s := range markers.Series {
		kept[n] = exists[n] && !isRecent[n] && isWritten[former.successors[n]] && !isWritten[s.Hash]
	}
	if !slices.Contains(kept, true) {
		return active
	}
	markers.Keep(kept)
	i.writer.Write(ctx, ending)
	if isLimited {
		i.writer.Uncount(ctx, ending)
	}
	return active
}

// withoutFormerStarts is like a value of Limits.Starts, but drops the start timestamps from before the raise, whose
// increase the former series have.
func withoutFormerStarts(v *view.View, wanted func(hash uint64, start int64) bool) func(uint64, int64) bool {
	if wanted == nil {
		return nil
	}
	return func(hash uint64, start int64) bool { return start >= v.SourceLabelsFrom && wanted(hash, start) }
}
