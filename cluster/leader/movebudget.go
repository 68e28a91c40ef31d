package leader

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ring"
)

// moveBudget limits the rate at which slot moves create series on the receiving stores. A moved
// slot's series are created in the receiving store's TSDB head, and too many at once delay its
// writes. Slots are therefore moved in batches, one per interval, and each store may get only a
// limited number of new series per batch. A moveBudget does not read the clock and is not safe for
// concurrent use.
type moveBudget struct {
	every time.Duration
	// last is the time at which this leader committed its last batch of slot moves, or
	// zero.
	last       time.Time
	allowances map[ring.Store]allowance
}

// allowance is the number of new series that slot moves may still create on a store, as of a point
// in time. It is negative if the last moved slot had more series than were allowed.
type allowance struct {
	series float64
	at     time.Time
}

func newMoveBudget(every time.Duration) *moveBudget {
	return &moveBudget{every: every, allowances: map[ring.Store]allowance{}}
}

// Due reports whether the next batch of slot moves may be committed.
func (b *moveBudget) Due(now time.Time) bool { return b.last.IsZero() || now.Sub(b.last) >= b.every }

// Rest returns the time until the next batch of slot moves is due.
func (b *moveBudget) Rest(now time.Time) time.Duration { return max(b.every-now.Sub(b.last), 0) }

// Sent records that a batch of slot moves was committed.
func (b *moveBudget) Sent(now time.Time) { b.last = now }

// maxSavedBatches limits how much of a store's unused budget for new series carries over, measured
// in batches of slot moves. Carrying some over keeps a late batch from slowing down the move.
const maxSavedBatches = 2

// left returns how many new series slot moves may create on a store at the given time.
// The rate is in series per second.
func (b *moveBudget) left(to ring.Store, rate float64, now time.Time) float64 {
	batch := rate * b.every.Seconds()
	a, known := b.allowances[to]
	if !known {
		return batch
	}
	return min(maxSavedBatches*batch, a.series+rate*max(now.Sub(a.at), 0).Seconds())
}

// stepCost holds the number of series that changing one replica of a slot creates on the store that
// gains the slot. The store is 0 if the change only removes a replica.
type stepCost struct {
	step    ring.Step
	to      ring.Store
	series  float64
	urgency urgency
}

// urgency is the priority of a change to a slot's replicas. Lower values go first.
type urgency int

const (
	belowQuorum     urgency = iota // the slot has no write quorum, so writes to it get 503
	underReplicated                // the slot is under-replicated
	ordinary
)

// emptyCost is the number of series that is charged for moving a slot without series. It is low
// enough that all slots of an empty cluster move in one batch, even on small machines.
const emptyCost = 0.1

// stepCosts estimates how many series each replica change creates on the receiving store. Series
// are not counted per slot, so it uses the highest average of series per slot among the slot's
// current replicas.
func stepCosts(st *state.State, r *state.Ring, steps []ring.Step, seriesPerSlot map[ring.Store]float64, urgent map[int]bool) []stepCost {
	costs, lasting := make([]stepCost, 0, len(steps)), st.LastingReplicas(r)
	for _, s := range steps {
		old := r.Table.At(s.Slot)
		c := stepCost{step: s, urgency: ordinary}
		for i := range s.Replicas.Len() {
			if to := s.Replicas.At(i); !old.Replicas.Has(to) {
				if c.to, c.series = to, health.SeriesInSlot(old.Replicas, seriesPerSlot); c.series <= 1 {
					c.series = emptyCost
				}
			}
		}
		switch {
		case urgent[s.Slot]:
			c.urgency = belowQuorum
		case lasting(old.Replicas) < min(r.RF(), s.Replicas.Len()):
			c.urgency = underReplicated
		}
		costs = append(costs, c)
	}
	return costs
}

// Choose returns the replica changes to commit now, and charges their series to the receiving
// stores' budgets. Changes for slots without a write quorum are always chosen. If a batch is due,
// further changes are chosen as far as the budgets permit, under-replicated slots first. The batch
// result reports whether any such further change was chosen.
func (b *moveBudget) Choose(costs []stepCost, rate float64, due bool, now time.Time) (steps []ring.Step, batch bool) {
	slices.SortStableFunc(costs, func(a, b stepCost) int { return cmp.Compare(a.urgency, b.urgency) })
	for _, c := range costs {
		if c.urgency != belowQuorum && !due {
			break
		}
		if c.to != 0 {
			left := b.left(c.to, rate, now)
			if left <= 0 && c.urgency != belowQuorum {
				continue
			}
			b.allowances[c.to] = allowance{series: left - c.series, at: now}
		}
		steps = append(steps, c.step)
		batch = batch || c.urgency != belowQuorum
	}
	return steps, batch
}
