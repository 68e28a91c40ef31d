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

// Replicas compare each completed block time range (window) once, to find missed writes that were
// never reported because the node that coordinated them died. After a member has left permanently,
// all windows are compared again. If there are many series, only a rotating subset of the slots is
// compared. If the subset differs, the entire window is queued for repair on the store that has
// fewer samples.

const (
	// maxSlotParts is the maximum number of subsets into which the slots are divided.
	maxSlotParts = 16
	// minComparedSeries is the smallest number of series to compare in a subset of the slots. It is
	// enough to detect that a replica had an outage.
	minComparedSeries = 1000
	// maxComparisons is how many comparisons in a row must find a difference between two replicas
	// before it is repaired.
	maxComparisons = 3
)

// recheck identifies a window in which one of two stores was missing samples. Digests cannot show
// whether the other store is also missing samples in the same minutes, so the window is compared
// again after the first store has been repaired.
type recheck struct {
	window     int64
	incomplete ring.Store
}

// checkWindows compares, with each other member, the oldest closed window that has not been
// compared with that member yet.
func (h *Healer) checkWindows(ctx context.Context) error {
	h.loadState()
	st, width, done := h.cfg.State(), h.cfg.Window.Milliseconds(), h.persisted.Newest
	now := time.Now().UnixMilli()
	first := max(now-maxLookback.Milliseconds(), st.Cluster().GetCreatedMs())
	if retention := st.LongestRetention(); retention > 0 {
		first = max(first, now-retention)
	}
	newest := (now-width*2/3)/width - 1 // all replicas have compacted a window slightly more than half a window after its end
	for store := range done {
		if st.Holder(store) == nil { // the departed member's record of missed writes is lost, and may have covered late samples of any age
			clear(done)
			clear(h.rechecks)
		}
	}
	self := h.self(st)
	var errs []error
	for _, p := range h.peers(st) {
		next := first / width
		if last, ok := done[p.store]; ok && last*width <= now { // ignore a saved window in the future, which was recorded with a wrong clock
			next = max(next, last+1)
		}
		if next > newest {
			continue
		}
		if p.store < self { // the store with the lower number runs the comparison
			done[p.store] = newest
			continue
		}
		finished, err := h.compareWindow(ctx, st, p, next)
		if err != nil {
			errs = append(errs, fmt.Errorf("compare window starting at %s with %s: %w", minuteText(next*width/time.Minute.Milliseconds()), p.node, err))
		} else if finished {
			done[p.store] = next
		}
	}
	return errors.Join(append(errs, h.saveState())...)
}

// compareWindow compares one block time range with a peer, and queues the range for repair on each
// of the two stores that is missing samples. The finished result is false if the range must be
// compared again after that repair.
func (h *Healer) compareWindow(ctx context.Context, st *state.State, p peer, number int64) (finished bool, err error) {
	width := h.cfg.Window / time.Minute
	window := make([]int64, width)
	for i := range window {
		window[i] = number*int64(width) + int64(i)
	}
	parts := 1
	for parts < maxSlotParts && h.cfg.Series()/int64(2*parts) >= minComparedSeries {
		parts *= 2
	}
	in := diff.NewMinutes(window)
	first, isRecheck := h.rechecks[p.store]
	if isRecheck = isRecheck && first.window == number; isRecheck && h.isMarkedMissed(first.incomplete, periodOf(in)) {
		return false, nil
	}
	incomplete, err := h.incompleteStores(ctx, st, p, in, scope{written: periodOf(in), stableSlotsOnly: true, parts: parts, turn: int(number)})
	if err != nil {
		return false, err
	}
	delete(h.rechecks, p.store)
	written := ring.Period{Begin: periodOf(in).Begin, End: time.Now().UnixMilli()} // include late samples, written at any time until now
	for _, store := range []ring.Store{h.self(st), p.store} {
		// If a difference remains after the first store was repaired, the other store may be missing samples
		// too, even though the sample counts do not show it.
		if !incomplete[store] && (!isRecheck || len(incomplete) == 0 || store == first.incomplete) {
			continue
		}
		h.cfg.Log.Info("replicas differ", "other", p.node, "lacking", st.Store(store).GetNode(), "from", minuteText(window[0]), "to", minuteText(window[len(window)-1]))
		h.cfg.Missed.Add(store, slices.Values(window), written)
		if !isRecheck && len(incomplete) == 1 {
			h.rechecks[p.store] = recheck{number, store}
		}
	}
	return isRecheck || len(incomplete) != 1, nil
}

// isMarkedMissed reports whether this node has recorded that a store missed samples in period p.
func (h *Healer) isMarkedMissed(store ring.Store, p ring.Period) bool {
	return slices.ContainsFunc(h.cfg.Missed.Answer(store, 0).GetTimes(), func(t *peerpb.Interval) bool {
		return p.Touches(ring.Period{Begin: t.GetMinTime(), End: t.GetMaxTime()})
	})
}

// incompleteStores returns which of the two stores, the local one and the peer's, are certainly
// missing samples that the other has. It repeats the comparison for the minutes that differ,
// because late samples can arrive for closed windows and the two replicas do not compute their
// digests at the same moment.
func (h *Healer) incompleteStores(ctx context.Context, st *state.State, p peer, in diff.Minutes, sc scope) (map[ring.Store]bool, error) {
	incomplete := map[ring.Store]bool{}
	for range maxComparisons {
		clear(incomplete)
		tenants, minutes := map[string]bool{}, map[int64]bool{}
		_, err := h.compareWith(ctx, st, p, in, sc, func(_ comparison, d difference) error {
			tenants[d.key.Tenant] = true
			for _, n := range slices.Concat(d.minutes, d.surplus) {
				minutes[n] = true
			}
			if len(d.shortfalls)+len(d.disputed) > 0 { // this store's repair polls all replicas, and notifies the outvoted ones
				incomplete[h.self(st)] = true
			}
			if len(d.surplus) > 0 {
				incomplete[p.store] = true
			}
			return nil
		})
		if err != nil || len(tenants) == 0 {
			return nil, err
		}
		sc.tenants, in = tenants, diff.NewMinutes(slices.Sorted(maps.Keys(minutes)))
	}
	return incomplete, nil
}

func periodOf(in diff.Minutes) ring.Period {
	mint, maxt := in.Range()
	return ring.Period{Begin: mint, End: maxt}
}
