package repair

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// A replica refuses a series if its slot has moved, or if the tenant is at its limit here. The others may
// make the quorum all the same. No coordinator notes that: mostly nobody has stored the series, and a tenant
// at its limit would be compared all the time. The check of closed windows would find it only by chance,
// because it looks at some slots. So the replica remembers what it has refused, and compares that when
// the window is closed.

// refusal is what this store has refused of the samples of one window.
type refusal struct {
	Tenants map[string]bool `json:"tenants"`
	Minutes map[int64]bool  `json:"minutes"`
	Written ring.Period     `json:"written"`
}

// refusals are those of all windows.
type refusals struct {
	mu       sync.Mutex
	byWindow map[int64]refusal
}

// Refused notes Unix minutes of which this store has refused samples of a tenant that other replicas may
// have stored.
func (h *Healer) Refused(tenant string, minutes []int64) {
	now := time.Now().UnixMilli()
	h.noteRefusal(tenant, minutes, ring.Period{Begin: now, End: now})
}

func (h *Healer) noteRefusal(tenant string, minutes []int64, written ring.Period) {
	may := written.Widen(longAgo.Milliseconds())
	h.refusals.mu.Lock()
	defer h.refusals.mu.Unlock()
	for _, n := range minutes {
		if n < diff.MinuteOf(may.Begin) || n > diff.MinuteOf(may.End) {
			continue
		}
		window := n / int64(h.cfg.Window/time.Minute)
		r, ok := h.refusals.byWindow[window]
		if !ok {
			r = refusal{map[string]bool{}, map[int64]bool{}, written}
		}
		r.Tenants[tenant], r.Minutes[n] = true, true
		r.Written = ring.Period{Begin: min(r.Written.Begin, written.Begin), End: max(r.Written.End, written.End)}
		h.refusals.byWindow[window] = r
	}
}

// all returns a copy.
func (all *refusals) all() map[int64]refusal {
	all.mu.Lock()
	defer all.mu.Unlock()
	out := map[int64]refusal{}
	for window, r := range all.byWindow {
		out[window] = refusal{maps.Clone(r.Tenants), maps.Clone(r.Minutes), r.Written}
	}
	return out
}

// drop forgets a window, unless something of it was refused at a time or later.
func (all *refusals) drop(window int64, before time.Time) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byWindow[window].Written.End < before.UnixMilli() {
		delete(all.byWindow, window)
	}
}

// fetchRefused fetches what other replicas have stored of the closed windows and this one has refused. It
// does that once whenever a window closes, however often late samples are refused.
func (h *Healer) fetchRefused(ctx context.Context) error {
	h.recall()
	st, began := h.cfg.State(), time.Now()
	newest := h.newestClosed(began)
	if newest == h.refusedUntil {
		return nil
	}
	var errs []error
	for window, r := range h.refusals.all() {
		if window > newest {
			continue
		}
		of := scope{written: r.Written.Widen(clockSlack.Milliseconds()), tenants: r.Tenants, acknowledged: true}
		if err := h.fetchAll(ctx, st, slices.Sorted(maps.Keys(r.Minutes)), of, h.enough(st, of.written)); err != nil {
			errs = append(errs, err)
			continue
		}
		h.refusals.drop(window, began.Add(-h.cfg.Settle)) // the others may not have newer samples yet
	}
	if len(errs) == 0 {
		h.refusedUntil = newest
	}
	return errors.Join(errs...)
}
