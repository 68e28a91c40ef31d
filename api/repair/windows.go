package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// Closed windows are compared once, to find what no member has noted, because the coordinator that knew
// of a miss died. After a member has left for good all of them are compared again.
// Of many series some are compared, in turn those of other slots. If they differ,
// the whole window is noted as missed for the store that has fewer samples.

const (
	// comparedParts is the most that the slots are divided by.
	comparedParts = 16
	// comparedSeries is how many series are enough to find an outage.
	comparedSeries = 1000
	// comparisons is how often a minute has to differ.
	comparisons = 3
)

// recheck is a window of which one of two stores lacked samples. Digests cannot show whether the other store
// lacks samples of the same minutes, so the window is compared again after the first store has fetched.
type recheck struct {
	window int64
	noted  ring.Store
}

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
			clear(h.rechecks)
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
		finished, err := h.compareWindow(ctx, st, p, next)
		if err != nil {
			errs = append(errs, fmt.Errorf("compare the window from %s with %s: %w", minuteText(next*width/time.Minute.Milliseconds()), p.node, err))
		} else if finished {
			done[p.store] = next
		}
	}
	return errors.Join(append(errs, h.remember())...)
}

// compareWindow compares a window with a peer, and notes it for the stores that lack samples. finished is
// false if the window needs a recheck.
func (h *Healer) compareWindow(ctx context.Context, st *state.State, p peer, number int64) (finished bool, err error) {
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
	first, again := h.rechecks[p.store]
	if again = again && first.window == number; again && h.isNoted(first.noted, periodOf(in)) {
		return false, nil
	}
	lacking, err := h.lackingStores(ctx, st, p, in, scope{written: periodOf(in), lasting: true, parts: parts, turn: int(number)})
	if err != nil {
		return false, err
	}
	delete(h.rechecks, p.store)
	written := ring.Period{Begin: periodOf(in).Begin, End: time.Now().UnixMilli()} // late samples, too
	for _, store := range []ring.Store{h.self(st), p.store} {
		// A difference that has outlasted the first store's fetch may still hide a shortage of the other store.
		if !lacking[store] && (!again || len(lacking) == 0 || store == first.noted) {
			continue
		}
		h.cfg.Log.Info("replicas differ", "other", p.node, "lacking", st.Store(store).GetNode(), "from", minuteText(window[0]), "to", minuteText(window[len(window)-1]))
		h.cfg.Missed.Add(store, slices.Values(window), written)
		if !again && len(lacking) == 1 {
			h.rechecks[p.store] = recheck{number, store}
		}
	}
	return again || len(lacking) != 1, nil
}

// isNoted reports whether this node has a note that a store lacks samples of a period.
func (h *Healer) isNoted(store ring.Store, p ring.Period) bool {
	return slices.ContainsFunc(h.cfg.Missed.Answer(store, 0).GetTimes(), func(t *peerpb.Interval) bool {
		return p.Touches(ring.Period{Begin: t.GetMinTime(), End: t.GetMaxTime()})
	})
}

// lackingStores returns which of this store and the peer's store certainly lack samples of the other. It
// repeats the comparison where they differ, because late samples also arrive for closed windows, and the
// replicas read their digests one after the other.
func (h *Healer) lackingStores(ctx context.Context, st *state.State, p peer, in diff.Minutes, of scope) (map[ring.Store]bool, error) {
	lacking := map[ring.Store]bool{}
	for range comparisons {
		clear(lacking)
		tenants, minutes := map[string]bool{}, map[int64]bool{}
		_, err := h.compareWith(ctx, st, p, in, of, func(_ comparison, d difference) error {
			tenants[d.key.Tenant] = true
			for _, n := range slices.Concat(d.minutes, d.more) {
				minutes[n] = true
			}
			if len(d.lacks) > 0 {
				lacking[h.self(st)] = true
			}
			if len(d.more) > 0 {
				lacking[p.store] = true
			}
			return nil
		})
		if err != nil || len(tenants) == 0 {
			return nil, err
		}
		of.tenants, in = tenants, diff.NewMinutes(slices.Sorted(maps.Keys(minutes)))
	}
	return lacking, nil
}

func periodOf(in diff.Minutes) ring.Period {
	mint, maxt := in.Range()
	return ring.Period{Begin: mint, End: maxt}
}
