package repair

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/diff"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// Period is the time range to compare, in Unix milliseconds.
type Period struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

// Difference is a range of minutes in which another replica has samples that are missing from this
// store, or other values.
type Difference struct {
	Tenant string `json:"tenant"`
	Other  string `json:"other"` // node that has the samples
	// From is the start of the first minute and To is the end of the last minute, in Unix
	// milliseconds.
	From int64 `json:"from"`
	To   int64 `json:"to"`
	// Samples is a lower bound on the number of missing samples. It is 0 if values differ instead.
	Samples uint64 `json:"samples"`
	// Series is a series whose values differ. NoMajority is true if a repair cannot decide between them.
	Series     string `json:"series,omitempty"`
	NoMajority bool   `json:"no_majority,omitempty"`
}

// maxDifferences is the maximum number of differences that Compare returns.
const maxDifferences = 1000

// Compare compares this store's samples in period p with every other replica, without repairing
// anything. Samples from the last minute may still be in flight.
func (h *Healer) Compare(ctx context.Context, p Period) (found []Difference, err error) {
	const ms = int64(time.Minute / time.Millisecond)
	minutes := diff.MinutesBetween(max(p.From, time.Now().Add(-maxLookback).UnixMilli()), min(p.To, time.Now().UnixMilli()))
	st := h.cfg.State()
	var errs []error
	for _, window := range h.windows(minutes) {
		for _, other := range h.livePeers(st, h.cfg.Health()) { // a blocked member must cause an error
			in := diff.NewMinutes(window)
			_, err := h.compareWith(ctx, st, other, in, scope{written: periodOf(in), stableSlotsOnly: true}, func(c comparison, d difference) error {
				shortfalls := certainShortfalls(st, d)
				for i, l := range shortfalls {
					if i == 0 || shortfalls[i-1].minute != l.minute-1 {
						found = append(found, Difference{Tenant: d.key.Tenant, Other: other.node, From: l.minute * ms})
					}
					last := &found[len(found)-1]
					last.To, last.Samples = (l.minute+1)*ms, last.Samples+l.samples
				}
				values, err := h.describeValues(ctx, st, other, c.slots, d)
				found = append(found, values...)
				return err
			})
			errs = append(errs, err)
			if len(found) >= maxDifferences {
				return found[:maxDifferences], errors.Join(errs...)
			}
		}
	}
	return found, errors.Join(errs...)
}

// certainShortfalls returns the shortfalls of d without the samples that this store may not be meant to have. A
// repair fetches whole minutes of a slot, including what its source has received under another route of the
// tenant. In minutes that several routes can have written to, only the other replica's own samples therefore count.
func certainShortfalls(st *state.State, d difference) (certain []shortfall) {
	lastShared := int64(math.MinInt64)
	routes := routesOf(st, st.TenantWithData(d.key.Tenant), math.MinInt64)
	for _, past := range routes[:max(len(routes)-1, 0)] {
		lastShared = max(lastShared, diff.MinuteOf(past.newestSample))
	}
	for _, l := range d.shortfalls {
		if l.minute <= lastShared {
			l.samples -= min(l.samples, l.copies)
		}
		if l.samples > 0 {
			certain = append(certain, l)
		}
	}
	return certain
}

// describeValues returns one Difference for the minutes of d in which only values differ, if there are
// any. It names a series without a majority, or else the first series that differs.
func (h *Healer) describeValues(ctx context.Context, st *state.State, other peer, slots ring.SlotSet, d difference) ([]Difference, error) {
	if len(d.disputed) == 0 {
		return nil, nil
	}
	period, disputed := periodOf(diff.NewMinutes(d.disputed)), dispute{d.key, slots, map[int64]bool{}, []string{other.node}}
	for _, n := range d.disputed {
		disputed.minutes[n] = true
	}
	found := Difference{Tenant: d.key.Tenant, Other: other.node, From: period.Begin, To: period.End + 1}
	f := &windowFetch{fetcher: &h.fetcher, st: st, timedOut: map[string]bool{}}
	err := f.poll(ctx, disputed, func(c conflict) error {
		if tied := !c.Decided(c.absent); found.Series == "" || tied && !found.NoMajority {
			found.Series, found.NoMajority = vote.Name(c.Labels), tied
		}
		return nil
	})
	return []Difference{found}, err
}
