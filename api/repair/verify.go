package repair

import (
	"context"
	"errors"
	"time"

	"github.com/muster-metrics/muster/tsdb/diff"
)

// Period is the time range to compare, in Unix milliseconds.
type Period struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

// Difference is a range of minutes in which another replica has samples that are missing from this
// store.
type Difference struct {
	Tenant string `json:"tenant"`
	Other  string `json:"other"` // node that has the samples
	// From is the start of the first minute and To is the end of the last minute, in Unix
	// milliseconds.
	From int64 `json:"from"`
	To   int64 `json:"to"`
	// Samples is a lower bound on the number of missing samples.
	Samples uint64 `json:"samples"`
}

// maxDifferences is the maximum number of differences that Compare returns.
const maxDifferences = 1000

// Compare compares this store's samples in period p with every other replica, without repairing
// anything. Samples from the last minute may still be in flight.
func (h *Healer) Compare(ctx context.Context, p Period) (found []Difference, err error) {
	const ms = int64(time.Minute / time.Millisecond)
	minutes := minutesBetween(max(p.From, time.Now().Add(-maxLookback).UnixMilli()), min(p.To, time.Now().UnixMilli()))
	st := h.cfg.State()
	var errs []error
	for _, window := range h.windows(minutes) {
		for _, other := range h.peers(st) {
			in := diff.NewMinutes(window)
			_, err := h.compareWith(ctx, st, other, in, scope{written: periodOf(in), stableSlotsOnly: true}, func(_ comparison, d difference) error {
				for i, l := range d.shortfalls {
					if i == 0 || d.shortfalls[i-1].minute != l.minute-1 {
						found = append(found, Difference{Tenant: d.key.Tenant, Other: other.node, From: l.minute * ms})
					}
					last := &found[len(found)-1]
					last.To, last.Samples = (l.minute+1)*ms, last.Samples+l.samples
				}
				return nil
			})
			errs = append(errs, err)
			if len(found) >= maxDifferences {
				return found[:maxDifferences], errors.Join(errs...)
			}
		}
	}
	return found, errors.Join(errs...)
}
