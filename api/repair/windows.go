package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// Closed windows are compared once, to find what no member has noted, because the coordinator that knew
// of a miss died. After a member has left for good all of them are compared again.
// Of many series some are compared, in turn those of other slots. If they differ,
// all of the window is noted as missed, for both stores.

const (
	// comparedParts is the most that the slots are divided by.
	comparedParts = 16
	// comparedSeries is how many series are enough to find an outage.
	comparedSeries = 1000
	// comparisons is how often a minute has to differ.
	comparisons = 3
)

// checkWindows compares the oldest closed window that was not compared yet with each other member.
func (h *Healer) checkWindows(ctx context.Context) error {
	h.recall()
	st, width, done := h.cfg.State(), h.cfg.Window.Milliseconds(), h.memory.Newest
	now := time.Now().UnixMilli()
	first := max(now-longAgo.Milliseconds(), st.Cluster().GetCreatedMs())
	if keep := st.LongestRetention(); keep > 0 {
		first = max(first, now-keep)
	}
	newest := (now-width*2/3)/width - 1 // all replicas have cut it, a little more than half a width after its end
	for store := range done {
		if st.Holder(store) == nil { // what it had noted is lost: late samples of any window
			clear(done)
		}
	}
	self := h.self(st)
	var errs []error
	for _, p := range h.peers(st) {
		next := first / width
		if last, ok := done[p.store]; ok && last*width <= now { // a window in the future was noted by a wrong clock
			next = max(next, last+1)
		}
		if next > newest {
			continue
		}
		if p.store < self { // the one with the lower number compares
			done[p.store] = newest
			continue
		}
		if err := h.compareWindow(ctx, st, p, next); err != nil {
			errs = append(errs, fmt.Errorf("compare the window from %s with %s: %w", minuteText(next*width/time.Minute.Milliseconds()), p.node, err))
			continue
		}
		done[p.store] = next
	}
	return errors.Join(append(errs, h.remember())...)
}

func (h *Healer) compareWindow(ctx context.Context, st *state.State, p peer, number int64) error {
	width := h.cfg.Window / time.Minute
	window := make([]int64, width)
	for i := range window {
		window[i] = number*int64(width) + int64(i)
	}
	parts := 1
	for parts < comparedParts && h.cfg.Series()/int64(2*parts) >= comparedSeries {
		parts *= 2
	}
	in := diff.NewMinutes(window)
	differs, err := h.keepsDiffering(ctx, st, p, in, scope{written: periodOf(in), lasting: true, parts: parts, turn: int(number)})
	if err == nil && differs {
		h.cfg.Log.Info("replicas differ: both fetch what they lack", "other", p.node, "from", minuteText(window[0]), "to", minuteText(window[len(window)-1]))
		written := ring.Period{Begin: periodOf(in).Begin, End: time.Now().UnixMilli()} // late samples, too
		h.cfg.Missed.Add(h.self(st), slices.Values(window), written)
		h.cfg.Missed.Add(p.store, slices.Values(window), written)
	}
	return err
}

// keepsDiffering compares what differs again, and says whether something still does. Late samples also come
// for closed windows, and the replicas read their digests one after the other.
func (h *Healer) keepsDiffering(ctx context.Context, st *state.State, p peer, in diff.Minutes, of scope) (bool, error) {
	for range comparisons {
		tenants, minutes := map[string]bool{}, map[int64]bool{}
		_, err := h.compareWith(ctx, st, p, in, of, func(_ comparison, d difference) error {
			tenants[d.key.Tenant] = true
			for _, n := range slices.Concat(d.minutes, d.more) {
				minutes[n] = true
			}
			return nil
		})
		if err != nil || len(tenants) == 0 {
			return false, err
		}
		of.tenants, in = tenants, diff.NewMinutes(slices.Sorted(maps.Keys(minutes)))
	}
	return true, nil
}

func periodOf(in diff.Minutes) ring.Period {
	mint, maxt := in.Range()
	return ring.Period{Begin: mint, End: maxt}
}
