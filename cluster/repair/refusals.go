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

// A replica refuses a series if its slot has moved or if the tenant has reached its limit on that
// replica. The other replicas may still form a quorum. The node that coordinates the write does not
// queue a repair: usually no replica stored the series, and a tenant at its limit would be compared
// constantly. The periodic comparison of replicas checks only some slots, so it could overlook the
// difference. Each replica therefore records the minutes in which it refused samples, and compares
// them once they have been compacted into a block. The same comparison finds the replica that stored a
// value which this replica refused as a conflict.

// refusal records the tenants and minutes for which this store refused samples in one window.
type refusal struct {
	Tenants map[string]bool `json:"tenants"`
	Minutes map[int64]bool  `json:"minutes"`
	Written ring.Period     `json:"written"`
}

// refusals records the samples that this store refused, by block time range.
type refusals struct {
	mu       sync.Mutex
	byWindow map[int64]refusal

	// due is the time of the next fetch of refused samples, and backoff is the current
	// delay after failures. Only the healer's loop uses these fields.
	due     time.Time
	backoff time.Duration
}

// maxRefusedWindows is the maximum number of windows for which refusals are recorded.
const maxRefusedWindows = 1000

// Refused records the Unix minutes in which this store refused samples of a tenant that other
// replicas may have stored.
func (h *Healer) Refused(tenant string, minutes []int64) {
	now := time.Now().UnixMilli()
	h.recordRefusal(tenant, minutes, ring.Period{Begin: now, End: now})
}

func (h *Healer) recordRefusal(tenant string, minutes []int64, written ring.Period) {
	h.refusals.mu.Lock()
	defer h.refusals.mu.Unlock()
	for _, n := range minutes {
		window := n / int64(h.cfg.Window/time.Minute)
		r, ok := h.refusals.byWindow[window]
		if n <= 0 || n > diff.MinuteOf(written.End+maxLookback.Milliseconds()) || !ok && len(h.refusals.byWindow) >= maxRefusedWindows {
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

// all returns a deep copy of the records of refused samples, by block time range.
func (all *refusals) all() map[int64]refusal {
	all.mu.Lock()
	defer all.mu.Unlock()
	out := map[int64]refusal{}
	for window, r := range all.byWindow {
		out[window] = refusal{maps.Clone(r.Tenants), maps.Clone(r.Minutes), r.Written}
	}
	return out
}

// drop deletes the record of refused samples for one time window, unless a sample was refused at or
// after the given time. The entries of deleted tenants are kept, because these tenants were not
// compared and may be restored.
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

// fetchRefused fetches the samples of past windows that this store refused and other replicas
// stored. It runs after startup and once per closed window, no matter how often late samples are
// refused. After a failure it backs off exponentially.
func (h *Healer) fetchRefused(ctx context.Context) error {
	h.loadState()
	st, start := h.cfg.State(), time.Now()
	if start.Before(h.refusals.due) {
		return nil
	}
	// Fetch refused samples half a block duration after the end of the block window that contains
	// them, so that this store has them before other members compare their copies with it.
	width := h.cfg.Window.Milliseconds()
	open := (start.UnixMilli() - width/2) / width
	var errs []error
	for window, r := range h.refusals.all() {
		if window >= open {
			continue
		}
		sc := scope{written: r.Written.Widen(clockSlack.Milliseconds()), tenants: r.Tenants} // compare with all replicas, because any of them may have a refused value
		if err := h.fetchAll(ctx, st, slices.Sorted(maps.Keys(r.Minutes)), sc, h.missedProof(st, sc.written)); err != nil {
			errs = append(errs, err)
			continue
		}
		settled := start.Add(-h.cfg.Settle) // samples refused after this time may not have reached the other replicas yet
		h.refusals.drop(window, settled, append(deletedTenants(st), deletedTenants(h.cfg.State())...))
	}
	if len(errs) == 0 {
		h.refusals.due, h.refusals.backoff = time.UnixMilli((open+1)*width+width/2), 0
		return nil
	}
	h.refusals.backoff = min(max(2*h.refusals.backoff, h.cfg.Every), h.cfg.Window)
	h.refusals.due = time.Now().Add(h.refusals.backoff)
	return errors.Join(errs...)
}
