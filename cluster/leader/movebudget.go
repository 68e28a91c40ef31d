package leader

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ring"
)

// moveBudget limits how many new series the receivers of slots get. When a slot moves,
// its series are created anew in the head of the store that gains it: too many at a time,
// and that store's writes wait. So steps go in batches, one each `every`, with as many
// series for each receiver as it may get in that time. A moveBudget has no clock and is
// not safe for concurrent use.
type moveBudget struct {
	every time.Duration
	// last is when the last batch went; zero: none did under this leader.
	last       time.Time
	allowances map[ring.Store]allowance
}

// allowance is how many new series a receiver may still get, as of a moment; below 0 if
// its last slot brought more than was left.
type allowance struct {
	series float64
	at     time.Time
}

func newMoveBudget(every time.Duration) *moveBudget {
	return &moveBudget{every: every, allowances: map[ring.Store]allowance{}}
}

// Due says whether a batch may go.
func (b *moveBudget) Due(now time.Time) bool { return b.last.IsZero() || now.Sub(b.last) >= b.every }

// Rest is how long it is until a batch may go.
func (b *moveBudget) Rest(now time.Time) time.Duration { return max(b.every-now.Sub(b.last), 0) }

// Sent notes that a batch went.
func (b *moveBudget) Sent(now time.Time) { b.last = now }

// maxSavedBatches is how many batches' series may be saved up for a receiver: a batch
// that the leader sends late should not make the move slower.
const maxSavedBatches = 2

// left is how many series a receiver may get at now, at a rate of series a second.
func (b *moveBudget) left(to ring.Store, rate float64, now time.Time) float64 {
	batch := rate * b.every.Seconds()
	a, known := b.allowances[to]
	if !known {
		return batch
	}
	return min(maxSavedBatches*batch, a.series+rate*max(now.Sub(a.at), 0).Seconds())
}

// stepCost is how many series a step creates on the store that gains the slot. to is 0 if
// none does.
type stepCost struct {
	step    ring.Step
	to      ring.Store
	series  float64
	urgency urgency
}

// urgency of a step; the lowest goes first.
type urgency int

const (
	belowQuorum urgency = iota // writes to the slot get 503
	tooFew                     // it has fewer replicas than it should
	ordinary
)

// emptyCost is what a slot without series costs its receiver: so little that all of
// an empty cluster move at once, also on small machines.
const emptyCost = 0.1

// stepCosts are the costs of steps. Series are not counted by slot: a slot is taken to
// have as many as the slots of its holders have on average, on the holder with the most.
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
			c.urgency = tooFew
		}
		costs = append(costs, c)
	}
	return costs
}

// Choose returns the steps that go now, and counts them as given. Slots below their
// quorum always go, whatever their receivers had. Of the others as many go as the
// allowances permit, those that lack replicas first, if a batch is due. batch says whether
// there are any of these.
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
