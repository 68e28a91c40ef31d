package repair

import (
	"context"
	"errors"
	"fmt"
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
	// comparedAgain bounds the tenants whose differences are remembered for a second look.
	comparedAgain = 1000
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
	newest := h.newestClosed(time.UnixMilli(now))
	for store := range done {
		if st.Holder(store) == nil { // what it had noted is lost: late samples of any window
			clear(done)
		}
	}
	self := h.self(st)
	var errs []error
	for _, p := range h.peers(st) {
		next := first / width
		if last, ok := done[p.store]; ok {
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

// newestClosed is the number of the newest window that all replicas have cut. They do that a little more
// than half a width after its end.
func (h *Healer) newestClosed(now time.Time) int64 {
	width := h.cfg.Window.Milliseconds()
	return (now.UnixMilli()-width*2/3)/width - 1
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
	differs, err := h.differsTwice(ctx, st, p, in, scope{written: periodOf(in), lasting: true, parts: parts, turn: int(number)})
	if err == nil && differs {
		h.cfg.Log.Info("replicas differ: both fetch what they lack", "other", p.node, "from", minuteText(window[0]), "to", minuteText(window[len(window)-1]))
		h.cfg.Missed.Add(h.self(st), slices.Values(window), periodOf(in))
		h.cfg.Missed.Add(p.store, slices.Values(window), periodOf(in))
	}
	return err
}

// differsTwice says whether a minute differs in the same way in two comparisons. Late samples also come for
// closed windows, and the replicas read their digests one after the other.
func (h *Healer) differsTwice(ctx context.Context, st *state.State, p peer, in diff.Minutes, of scope) (differs bool, err error) {
	first, tenants := map[unequal]bool{}, map[string]bool{}
	var minutes []int64
	if _, err := h.compareWith(ctx, st, p, in, of, func(_ comparison, d difference) error {
		if len(tenants) < comparedAgain {
			tenants[d.key.Tenant] = true
			for _, u := range d.unequal {
				first[u], minutes = true, append(minutes, u.minute)
			}
		}
		return nil
	}); err != nil || len(first) == 0 {
		return false, err
	}
	slices.Sort(minutes)
	of.tenants = tenants
	_, err = h.compareWith(ctx, st, p, diff.NewMinutes(slices.Compact(minutes)), of, func(_ comparison, d difference) error {
		differs = differs || slices.ContainsFunc(d.unequal, func(u unequal) bool { return first[u] })
		return nil
	})
	return differs, err
}

func periodOf(in diff.Minutes) ring.Period {
	mint, maxt := in.Range()
	return ring.Period{Begin: mint, End: maxt}
}
