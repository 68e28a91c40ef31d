package ship

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// Parts holds sorted time ranges that do not overlap. Adjacent ranges stay separate, so that each lost block gets
// its own upload. The methods return copies.
type Parts []layout.Part

func (ps Parts) within(mint, maxt int64) (out Parts) {
	for _, p := range ps {
		common := layout.Part{MinTime: max(p.MinTime, mint), MaxTime: min(p.MaxTime, maxt)}
		if common.MinTime < common.MaxTime {
			out = append(out, common)
		}
	}
	return out
}

func (ps Parts) without(mint, maxt int64) Parts {
	return append(ps.within(math.MinInt64, mint), ps.within(maxt, math.MaxInt64)...)
}

func (ps Parts) with(added layout.Part) Parts {
	for _, p := range ps {
		if p.MinTime < added.MaxTime && added.MinTime < p.MaxTime {
			added = layout.Part{MinTime: min(p.MinTime, added.MinTime), MaxTime: max(p.MaxTime, added.MaxTime)}
		}
	}
	return slices.Concat(ps.within(math.MinInt64, added.MinTime), Parts{added}, ps.within(added.MaxTime, math.MaxInt64))
}

// isFirstUpload reports whether a block is partly shipped and has had no loss.
func (e Entry) isFirstUpload() bool { return e.Lost && e.Losses == 0 }

// waitingParts returns the parts of a waiting block that must be uploaded.
func (e Entry) waitingParts(b blockdir.Block) Parts {
	if len(e.Waiting) > 0 {
		return e.Waiting.within(b.MinTime, b.MaxTime)
	}
	return Parts{layout.PartOf(b)}
}

func (e Entry) waitsWithin(w layout.Window, b blockdir.Block) bool {
	return e.Lost && len(e.waitingParts(b).within(w.MinTime, w.MaxTime)) > 0
}

// newlyLost returns the windows of a block that have a loss which its entry does not reflect.
func (s *Shipper) newlyLost(c *catalogue.Catalogue, src layout.Source, b blockdir.Block, e Entry) (lost Parts) {
	e = e.withoutFutureUploads(s.cfg.Now())
	appliedMs := e.LossMs
	if appliedMs > s.cfg.Now().UnixMilli() && appliedMs != lastLoss(c, src, b) { // a clock was wrong
		appliedMs = 0
	}
	for _, l := range c.LossesOf(src.Tenant) {
		if isLossOf(&l, src, b) && l.NoticedMs > appliedMs && l.NoticedMs >= e.Uploaded.UnixMilli() {
			first := s.cfg.windowStart(max(l.MinTime, b.MinTime))
			last := s.cfg.windowStart(min(l.MaxTime, b.MaxTime) - 1)
			for _, p := range e.notRepeatedSince(l.NoticedMs, layout.Part{MinTime: first, MaxTime: last + s.cfg.BlockDuration.Milliseconds()}) {
				lost = lost.with(p)
			}
		}
	}
	return lost.within(b.MinTime, b.MaxTime)
}

// withoutFutureUploads omits the upload times that were recorded while the clock was ahead, because those uploads may
// have preceded any loss. Resetting the times to now would still hide the losses until now, again after each restart.
func (e Entry) withoutFutureUploads(now time.Time) Entry {
	if e.Uploaded.After(now) {
		e.Uploaded = time.Time{}
	}
	e.Repeated = slices.DeleteFunc(slices.Clone(e.Repeated), func(r RepeatedPart) bool { return r.UploadedMs > now.UnixMilli() })
	return e
}

// RepeatedPart is a part that another member has uploaded again before this node learned of its loss.
type RepeatedPart struct {
	layout.Part
	UploadedMs int64 `json:"uploaded_ms"`
}

// notRepeatedSince returns the ranges of a part that have had no upload after a time.
func (e Entry) notRepeatedSince(ms int64, p layout.Part) Parts {
	rest := Parts{p}
	for _, r := range e.Repeated {
		if r.UploadedMs > ms {
			rest = rest.without(r.MinTime, r.MaxTime)
		}
	}
	return rest
}

// withLoss returns the entry of a block after the loss of some parts.
func (e Entry) withLoss(b blockdir.Block, lost Parts) Entry {
	if e.Lost {
		e.Waiting = e.waitingParts(b)
	} else {
		e.Losses++
	}
	e.Lost = true
	former := e.EverLost
	for _, p := range lost {
		e.Waiting = e.Waiting.with(p)
		e.EverLost = e.EverLost.with(p)
	}
	if !slices.Equal(former, e.EverLost) {
		e.Losses = 1
	}
	return e
}

// markPartShipped records that the bucket has a longer block's samples of a window.
func (l *Ledger) markPartShipped(w layout.Window, b blockdir.Block, now time.Time) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	e, recorded := l.Entry(w.Tenant, w.Incarnation, b.ULID)
	if !recorded { // a later time would hide a loss in the rest of the block
		e.Uploaded = now
	}
	if recorded && !e.waitsWithin(w, b) {
		e.Repeated = slices.DeleteFunc(slices.Clone(e.Repeated), func(r RepeatedPart) bool { return w.Overlaps(r.MinTime, r.MaxTime) })
		e.Repeated = append(e.Repeated, RepeatedPart{layout.Part{MinTime: w.MinTime, MaxTime: w.MaxTime}, now.UnixMilli()})
	} else {
		e.Waiting = e.waitingParts(b).without(w.MinTime, w.MaxTime)
		e.Lost = len(e.Waiting) > 0
	}
	e.Fetched = e.Uploaded.IsZero() // keeps the delay for readers of the bucket
	e.Merged = true
	e.Verified = now
	return l.record(e)
}

// splitWaiting returns a copy of each waiting block for each of its waiting parts, with that time range, oldest first.
func (s *Shipper) splitWaiting(src layout.Source, blocks []blockdir.Block) (out []blockdir.Block) {
	for _, b := range blocks {
		e, _ := s.cfg.Ledger.Entry(src.Tenant, src.Incarnation, b.ULID)
		for _, p := range e.waitingParts(b) {
			b.MinTime = p.MinTime
			b.MaxTime = p.MaxTime
			out = append(out, b)
		}
	}
	slices.SortStableFunc(out, func(a, b blockdir.Block) int { return cmp.Compare(a.MinTime, b.MinTime) })
	return out
}

// listFitting is like listInputs, but halves the job's window until each member lists all its blocks, whose votes
// the build needs. Later scans build the rest.
func (s *Shipper) listFitting(ctx context.Context, j *job, bucket string) ([]input, bool) {
	for {
		inputs, busy, truncated := s.listInputs(ctx, *j, bucket)
		middle := s.cfg.windowStart(j.MinTime + (j.MaxTime-j.MinTime)/2)
		if !truncated || middle <= j.MinTime {
			return inputs, busy
		}
		j.MaxTime = middle
	}
}

// omittedTimes returns merge.Options.Deleted for a build. If a longer block counts as waiting, its samples
// outside the window are omitted, because the inputs lack the votes and rulings for them.
func (j job) omittedTimes(inputs []input) func(labels.Labels) tombstones.Intervals {
	if !slices.ContainsFunc(inputs, func(in input) bool { return in.Longer && !in.Shipped }) {
		return j.filter.Times
	}
	outside := tombstones.Intervals{{Mint: math.MinInt64, Maxt: j.MinTime - 1}, {Mint: j.MaxTime, Maxt: math.MaxInt64}}
	return layout.BlockCopy{Filter: j.filter, Omitted: outside}.Removed
}

// segmentBytes returns the input's share of the size at which a build preallocates its chunk files.
func (in input) segmentBytes() int64 {
	if in.Longer { // the size of the part is unknown, and must fit into the disk's reserve
		return min(in.Bytes, 32<<20)
	}
	return in.Bytes
}

// partCopyError means that a part of a local block could not be copied, even into the disk's reserve.
type partCopyError struct {
	error
	block layout.Part
}

func (e partCopyError) Unwrap() error { return e.error }

// buildPartOrWhole builds a window. If a part of a longer block cannot be copied, it builds the block's whole time
// instead. That repeats samples in the bucket, but needs no disk space.
func (s *Shipper) buildPartOrWhole(ctx context.Context, state *sourceState, j job) (uploaded bool, err error) {
	uploaded, err = s.build(ctx, state, j)
	var failed partCopyError
	if !errors.As(err, &failed) || ctx.Err() != nil {
		return uploaded, err
	}
	j.MinTime = min(j.MinTime, s.cfg.windowStart(failed.block.MinTime))
	j.MaxTime = max(j.MaxTime, s.cfg.windowStart(failed.block.MaxTime-1)+s.cfg.BlockDuration.Milliseconds())
	uploaded, wholeErr := s.build(ctx, state, j)
	if uploaded {
		return true, wholeErr
	}
	return false, cmp.Or(wholeErr, err)
}
