package leader

import (
	"slices"
	"testing"
	"time"

	"github.com/muster-metrics/muster/ring"
)

// costs returns the replica changes that move a range of slots to one store, each
// creating the given number of series.
func costs(from, to int, store ring.Store, series float64, u urgency) []stepCost {
	var out []stepCost
	for slot := from; slot < to; slot++ {
		out = append(out, stepCost{step: ring.Step{Slot: slot}, to: store, series: series, urgency: u})
	}
	return out
}

func TestMoveBudget(t *testing.T) {
	const rate = 100 // series per second, which is 500 per five-second batch
	for name, c := range map[string]struct {
		costs []stepCost
		due   bool
		want  int
		batch bool
		first int // slot of the first replica change that should be chosen
	}{
		"nothing":                                {due: true},
		"all that fits":                          {costs(0, 4, 7, 100, ordinary), true, 4, true, 0},
		"as much as fits":                        {costs(0, 9, 7, 100, ordinary), true, 5, true, 0},
		"a slot beyond, since it is 1":           {costs(0, 9, 7, 300, ordinary), true, 2, true, 0},
		"one that costs more than all":           {costs(0, 9, 7, 9e9, ordinary), true, 1, true, 0},
		"each receiver has its own":              {append(costs(0, 9, 7, 100, ordinary), costs(9, 18, 8, 250, ordinary)...), true, 7, true, 0},
		"what brings nothing is free":            {costs(0, 900, 0, 0, ordinary), true, 900, true, 0},
		"not due":                                {costs(0, 4, 7, 1, ordinary), false, 0, false, 0},
		"below its quorum: never late":           {costs(0, 9, 7, 1000, belowQuorum), false, 9, false, 0},
		"below its quorum and the rest, not due": {append(costs(0, 4, 7, 1, ordinary), costs(4, 6, 7, 1, belowQuorum)...), false, 2, false, 4},
		"who lacks replicas comes first":         {append(costs(0, 9, 7, 100, ordinary), costs(9, 12, 7, 100, underReplicated)...), true, 5, true, 9},
	} {
		t.Run(name, func(t *testing.T) {
			b := newMoveBudget(5 * time.Second)
			steps, batch := b.Choose(slices.Clone(c.costs), rate, c.due, time.Unix(1000, 0))
			if len(steps) != c.want || batch != c.batch || len(steps) > 0 && steps[0].Slot != c.first {
				t.Errorf("%d steps, a batch: %v, want %d, %v\n%v", len(steps), batch, c.want, c.batch, steps)
			}
		})
	}
}

// When slot moves run at irregular times, no store gets more new series than the rate limit plus
// the budget that carries over, and every slot eventually moves.
func TestMoveBudgetOverTime(t *testing.T) {
	const rate, cost = 100, 60
	b, now := newMoveBudget(5*time.Second), time.Unix(1000, 0)
	begin, left, given, batches := now, costs(0, 400, 7, cost, ordinary), 0, 0
	for round := 0; len(left) > 0; round++ {
		now = now.Add(time.Duration(100+round*37%900) * time.Millisecond)
		steps, batch := b.Choose(slices.Clone(left), rate, b.Due(now), now)
		if batch {
			b.Sent(now)
			batches++
		}
		left, given = left[len(steps):], given+len(steps)*cost
		if most := rate*now.Sub(begin).Seconds() + maxSavedBatches*5*rate + cost; float64(given) > most {
			t.Fatalf("%d series after %v, at most %v", given, now.Sub(begin), most)
		}
		if round > 10_000 {
			t.Fatalf("%d slots are left", len(left))
		}
	}
	if took := now.Sub(begin); batches > int(took/(5*time.Second))+1 || took > 400*cost/rate*1050*time.Millisecond {
		t.Errorf("%d batches in %v", batches, took)
	}
}
