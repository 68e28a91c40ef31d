package repair

import (
	"context"
	"errors"
	"time"

	"github.com/muster-metrics/muster/tsdb/diff"
)

// Period is the time to compare, Unix milliseconds.
type Period struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

// Difference is a stretch of minutes in which another replica has samples that this store lacks.
type Difference struct {
	Tenant string `json:"tenant"`
	Other  string `json:"other"` // the node that has them
	// From and To are Unix milliseconds: the beginning of the first minute, and the end of the last.
	From int64 `json:"from"`
	To   int64 `json:"to"`
	// Samples is at least how many are missing.
	Samples uint64 `json:"samples"`
}

// maxDifferences bounds the answer to Compare.
const maxDifferences = 1000

// Compare compares all that this store has of a time with each other replica, and changes nothing.
// Samples of the last minute may still be under way.
func (h *Healer) Compare(ctx context.Context, p Period) (found []Difference, err error) {
	const ms = int64(time.Minute / time.Millisecond)
	minutes := minutesBetween(max(p.From, time.Now().Add(-longAgo).UnixMilli()), min(p.To, time.Now().UnixMilli()))
	st := h.cfg.State()
	var errs []error
	for _, window := range h.windows(minutes) {
		for _, other := range h.peers(st) {
			in := diff.NewMinutes(window)
			_, err := h.compareWith(ctx, st, other, in, scope{written: periodOf(in), lasting: true}, func(_ comparison, d difference) error {
				for i, l := range d.lacks {
					if i == 0 || d.lacks[i-1].minute != l.minute-1 {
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
