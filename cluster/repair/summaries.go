package repair

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// summaryPauseFactor is the minimum ratio of the pause after a repair from summaries to its duration. A summary's range
// grows for as long as the link is broken, and each repair compares all of it.
const summaryPauseFactor = 10

// summary is a heartbeat's description of the writes that this store missed.
type summary struct {
	times, written ring.Period
	minutes        int64
}

func summaryOf(s *clusterpb.MissedStore) summary {
	return summary{
		times:   ring.Period{Begin: s.GetMinTime(), End: s.GetMaxTime()},
		written: ring.Period{Begin: s.GetWrittenFrom(), End: s.GetWrittenTo()},
		minutes: s.GetMinutes(),
	}
}

// summaries tracks the coordinators that send heartbeats, but whose lists of missed minutes are unavailable. The
// maps are keyed by coordinator.
type summaries struct {
	// current is set by collectMissed. waiting is a copy of it, which is fetched at the time due and then becomes fetched.
	current, waiting, fetched map[string]summary
	due                       time.Time
}

// fetchSummarized repairs the range of each summary once per change. It acknowledges nothing, so the coordinator keeps
// its list until the link returns. It is separate from round, so that a range whose proof needs the coordinator does
// not delay other repairs.
func (h *Healer) fetchSummarized(ctx context.Context) error {
	s, start := &h.summaries, time.Now()
	if len(s.current) == 0 || maps.Equal(s.current, s.fetched) {
		s.waiting = nil
		return nil
	}
	if start.Before(s.due) {
		return nil
	}
	if s.waiting == nil { // the other replicas may not have the newest samples yet
		s.waiting = s.current
		s.due = start.Add(h.cfg.Settle)
		return nil
	}
	st := h.cfg.State()
	possible := st.Reach()(ring.Period{Begin: start.Add(-maxLookback).UnixMilli(), End: start.UnixMilli()})
	written := ring.Period{Begin: math.MaxInt64, End: math.MinInt64}
	var minutes []int64
	for node, one := range s.waiting {
		if one != s.fetched[node] {
			minutes = append(minutes, diff.MinutesBetween(max(one.times.Begin, possible.Begin), min(one.times.End, possible.End))...)
			written = ring.Period{Begin: min(written.Begin, one.written.Begin), End: max(written.End, one.written.End)}
		}
	}
	slices.Sort(minutes)
	minutes = slices.Compact(minutes)
	h.progress.begin(len(minutes)) // the next round ends it
	written = withClockSlack(written)
	err := h.fetchAll(ctx, st, minutes, scope{written: written, acknowledged: true}, h.missedProof(st, written))
	if err == nil {
		s.fetched = s.waiting
	}
	s.waiting = nil
	s.due = time.Now().Add(max((maxSettleWaits-1)*h.cfg.Settle, summaryPauseFactor*time.Since(start)))
	return err
}
