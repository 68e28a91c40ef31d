package scenarios

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

const (
	// Only a few tenants are active at a time, so that clients contend for them. They are replaced
	// after tenantLife, so that each history stays short enough to check.
	tenantsAtATime = 6
	tenantLife     = 8 * time.Second
	clients        = 16
	pace           = 100 * time.Millisecond // average interval between a client's calls
)

// traffic is a set of clients that call the admin API of all nodes.
type traffic struct {
	history *history
	// consistency is the read consistency: "" or "local".
	consistency string

	values atomic.Int64

	mu    sync.Mutex
	nodes []*fleet.Node
}

// setNodes replaces the nodes that the clients call.
func (t *traffic) setNodes(nodes []*fleet.Node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.nodes = nodes
}

func (t *traffic) someNode(rng *rand.Rand) *fleet.Node {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.nodes[rng.IntN(len(t.nodes))]
}

// run runs the clients until ctx is done, which also cancels in-flight calls.
func (t *traffic) run(ctx context.Context, seed uint64) {
	var wg sync.WaitGroup
	for i := range clients {
		wg.Go(func() { t.client(ctx, rand.New(rand.NewPCG(seed, uint64(i)))) })
	}
	wg.Wait()
}

// client makes random admin API calls on tenants. Its conditional updates expect the last version
// that it saw of each tenant, however stale.
func (t *traffic) client(ctx context.Context, rng *rand.Rand) {
	seen := map[string]Expectation{}
	for ctx.Err() == nil {
		id := fmt.Sprintf("t%d-%d", int(t.history.now()/tenantLife), rng.IntN(tenantsAtATime))
		// Vary the timeout: short timeouts produce calls with an unknown outcome, and long timeouts
		// let calls outlast an election.
		limit := time.Duration(1+rng.IntN(8)) * time.Second
		callCtx, cancel := context.WithTimeout(ctx, limit)
		if op, ok := t.call(callCtx, rng, id, seen[id]); ok {
			t.history.add(op)
			if op.Outcome == OK {
				seen[id] = Expectation{Value: op.Value, Version: op.Version}
				if op.Kind == Delete {
					seen[id] = Expectation{}
				}
			}
		} else {
			t.history.skip()
		}
		cancel()
		_ = fleet.Rest(ctx, time.Duration(rng.Int64N(int64(2*pace))))
	}
}

// call makes one random call. It returns false if the call certainly changed nothing and is left
// out of the history.
func (t *traffic) call(ctx context.Context, rng *rand.Rand, id string, seen Expectation) (Op, bool) {
	n := t.someNode(rng)
	switch dice := rng.IntN(100); {
	case dice < 45:
		op := readTenant(ctx, n, t.history, id, t.consistency)
		return op, op.Outcome != Unknown
	case dice < 80:
		return changeTenant(ctx, n, t.history, Op{Tenant: id, Kind: Put, Expect: seen, Value: t.values.Add(1)})
	case dice < 90:
		return changeTenant(ctx, n, t.history, Op{Tenant: id, Kind: Put, Expect: Expectation{Any: true}, Value: t.values.Add(1)})
	case dice < 95 && seen.Version != 0:
		return changeTenant(ctx, n, t.history, Op{Tenant: id, Kind: Delete, Expect: seen})
	default:
		return changeTenant(ctx, n, t.history, Op{Tenant: id, Kind: Delete, Expect: Expectation{Any: true}})
	}
}
