package admin

import (
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ring"
)

// planTTLFactor is how long a computed slot placement is cached, as a multiple of the time it took
// to compute. Open web consoles poll every two seconds, and the cache limits the cost to 1% of a
// CPU. Computing the placement for a thousand nodes takes about 0.2s.
const planTTLFactor = 100

// sharedPlans caches the desired slot placement of each ring for reads with `?consistency=local`.
// The reported progress of a slot move is still current. Only the number of slots left to move may
// be slightly off, because a new computation can choose different slots.
type sharedPlans struct {
	mu    sync.Mutex
	rings map[uint64]sharedPlan // cached slot placements by ring ID
}

type sharedPlan struct {
	nodes  []ring.Node
	rf     int
	target []ring.Set // desired replicas of each slot; immutable, because requests share it
	until  time.Time
}

// forRequest returns the function that computes a ring's desired slot placement. It uses the cache
// only for reads with `?consistency=local`.
func (p *sharedPlans) forRequest(r *http.Request) state.Planner {
	if local, err := isLocal(r); err == nil && local {
		return p.plan
	}
	return state.PlanSlots
}

// plan returns a ring's desired slot placement, from the cache if possible. It implements
// state.Planner.
func (p *sharedPlans) plan(r *state.Ring, nodes []ring.Node) []ring.Set {
	began := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.rings, func(_ uint64, old sharedPlan) bool { return !began.Before(old.until) })
	known := p.rings[r.Spec.GetId()]
	if len(known.target) == r.Table.Slots() && known.rf == r.RF() && slices.Equal(known.nodes, nodes) {
		return known.target
	}
	known = sharedPlan{nodes: nodes, rf: r.RF(), target: state.PlanSlots(r, nodes)}
	known.until = began.Add(planTTLFactor * time.Since(began))
	if p.rings == nil {
		p.rings = map[uint64]sharedPlan{}
	}
	p.rings[r.Spec.GetId()] = known
	return known.target
}
