package repair

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// A replica refuses a series if its slot has moved, or if the tenant is at its limit here. The others may
// make the quorum all the same. No coordinator notes that: mostly nobody has stored the series, and a tenant
// at its limit would be compared all the time. The check of closed windows would find it only by chance,
// because it looks at some slots. So the replica remembers what it has refused, and compares that when
// the window is cut.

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

	// due is when they are fetched next, and pause how long that rests after the last failure. Only
	// the healer's loop uses them.
	due   time.Time
	pause time.Duration
}

// maxRefusedWindows bounds the windows that are remembered.
const maxRefusedWindows = 1000

// Refused notes Unix minutes of which this store has refused samples of a tenant that other replicas may
// have stored.
func (h *Healer) Refused(tenant string, minutes []int64) {
	now := time.Now().UnixMilli()
	h.noteRefusal(tenant, minutes, ring.Period{Begin: now, End: now})
}

func (h *Healer) noteRefusal(tenant string, minutes []int64, written ring.Period) {
	h.refusals.mu.Lock()
	defer h.refusals.mu.Unlock()
	for _, n := range minutes {
		window := n / int64(h.cfg.Window/time.Minute)
		r, ok := h.refusals.byWindow[window]
		if n <= 0 || n > diff.MinuteOf(written.End+longAgo.Milliseconds()) || !ok && len(h.refusals.byWindow) >= maxRefusedWindows {
			continue
		}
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

// drop forgets a window, unless something of it was refused at a time or later. Deleted tenants stay: they
// were not compared, and may come back.
func (all *refusals) drop(window int64, before time.Time, deleted []tsdb.Key) {
	all.mu.Lock()
	defer all.mu.Unlock()
	r := all.byWindow[window]
	if r.Written.End >= before.UnixMilli() {
		return
	}
	maps.DeleteFunc(r.Tenants, func(tenant string, _ bool) bool {
		return !slices.ContainsFunc(deleted, func(k tsdb.Key) bool { return k.Tenant == tenant })
	})
	if len(r.Tenants) == 0 {
		delete(all.byWindow, window)
	}
}

// fetchRefused fetches what other replicas have stored of past windows and this one has refused. It does that
// after the start and when a window is cut, however often late samples are refused. After failures it
// rests longer and longer.
func (h *Healer) fetchRefused(ctx context.Context) error {
	h.recall()
	st, began := h.cfg.State(), time.Now()
	if began.Before(h.refusals.due) {
		return nil
	}
	// Half a width after its end is before the others compare a window with this store.
	width := h.cfg.Window.Milliseconds()
	open := (began.UnixMilli() - width/2) / width
	var errs []error
	for window, r := range h.refusals.all() {
		if window >= open {
			continue
		}
		of := scope{written: r.Written.Widen(clockSlack.Milliseconds()), tenants: r.Tenants, acknowledged: true}
		if err := h.fetchAll(ctx, st, slices.Sorted(maps.Keys(r.Minutes)), of, h.enough(st, of.written)); err != nil {
			errs = append(errs, err)
			continue
		}
		settled := began.Add(-h.cfg.Settle) // the others may not have had newer samples yet
		h.refusals.drop(window, settled, append(deletedTenants(st), deletedTenants(h.cfg.State())...))
	}
	if len(errs) == 0 {
		h.refusals.due, h.refusals.pause = time.UnixMilli((open+1)*width+width/2), 0
		return nil
	}
	h.refusals.pause = min(max(2*h.refusals.pause, h.cfg.Every), h.cfg.Window)
	h.refusals.due = time.Now().Add(h.refusals.pause)
	return errors.Join(errs...)
}
