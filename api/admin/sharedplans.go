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

// planTTLFactor is the cache lifetime of a slot plan, as a multiple of the time it took to compute. Open
// consoles poll every two seconds, and this limits their planning to 1% of a CPU. Planning for a
// thousand nodes takes about 0.2s.
const planTTLFactor = 100

// sharedPlans caches the target slot placement of each ring for local reads. The progress of a move
// is still current. Only the remaining count may be off by a few slots, because a newer plan can
// choose different slots.
type sharedPlans struct {
	mu    sync.Mutex
	rings map[uint64]sharedPlan // keyed by ring ID
}

type sharedPlan struct {
	nodes  []ring.Node
	rf     int
	target []ring.Set // immutable, shared between requests
	until  time.Time
}

// forRequest returns the planner for a request: the cache for local reads, otherwise a fresh
// computation.
func (p *sharedPlans) forRequest(r *http.Request) state.Planner {
	if local, err := isLocal(r); err == nil && local {
		return p.plan
	}
	return state.PlanSlots
}

// plan implements state.Planner using the cache.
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
