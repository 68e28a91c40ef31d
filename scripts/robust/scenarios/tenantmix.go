package scenarios

import (
	"context"
	"errors"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// The tenants of a tenantMix.
const (
	onAllSlots = "all"
	onOneSlot  = "one"
	resharded  = "resharded" // its shards are set at random
	growing    = "growing"   // it has automatic shards, and outgrows them
)

// tenantMix writes about 10,000 samples per second for tenants whose shards differ and change. It
// sends to all nodes in turn, and retries every request until a node acknowledges it.
type tenantMix struct {
	run            *testbed.Run
	steady, growth *load.Load
	stops          []func()
}

func startTenantMix(ctx context.Context, r *testbed.Run) (*tenantMix, error) {
	m, to := &tenantMix{run: r}, load.TargetsOf(r.Fleet.Nodes)
	var err1, err2 error
	m.steady, err1 = load.New(load.Config{Tenants: []string{onAllSlots, onOneSlot, resharded}, Series: 4200, Labels: 5, PerRequest: 200}, to)
	m.growth, err2 = load.New(load.Config{Tenants: []string{growing}, Series: 10 * ring.SeriesPerShard, Labels: 5, PerRequest: 200}, to)
	if err := errors.Join(err1, err2, r.CreateTenant(ctx, onAllSlots, "all"), r.CreateTenant(ctx, onOneSlot, "1"),
		r.CreateTenant(ctx, resharded, "2"), r.CreateTenant(ctx, growing, "auto")); err != nil {
		return nil, err
	}
	m.steady.Closed(ctx, m.steady.Rounds(0, 1, m.steady.Now)) // Create the series.
	m.steady.Take()
	// The growing tenant's series appear over 50 seconds, during which its shards double four times.
	stopSteady, stopGrowth := m.steady.Open(ctx, 10_000, 1), m.growth.Open(ctx, ring.SeriesPerShard/5, 0)
	m.stops = []func(){r.Reshard(ctx, resharded), func() { stopSteady() }, func() { stopGrowth() }, m.steady.Close, m.growth.Close}
	return m, nil
}

// stop ends the writes and the changes of shards. It may be called more than once.
func (m *tenantMix) stop() {
	for _, stop := range m.stops {
		stop()
	}
}

func (m *tenantMix) setTargets(to []load.Target) {
	m.steady.SetTargets(to)
	m.growth.SetTargets(to)
}

func (m *tenantMix) acknowledged() int64 {
	return m.steady.Answers().Samples() + m.growth.Answers().Samples()
}

// refusedByRunning returns the error responses since the load started. It skips requests that got
// no response because the node was dead.
func (m *tenantMix) refusedByRunning() load.Answers {
	return append(m.steady.Take(), m.growth.Take()...).Refused().Which(func(a *load.Answer) bool { return a.Status != 0 })
}

// check verifies, after stop, that every node returns the acknowledged samples, and that the growing
// tenant has received more shards.
func (m *tenantMix) check(ctx context.Context) error {
	if err := m.run.CountBack(ctx, m.steady, m.growth); err != nil {
		return err
	}
	changes, err := testbed.RouteChanges(ctx, m.run.Fleet.Nodes[0], growing)
	if samples := m.growth.Acknowledged()[growing]; err == nil && changes == 0 && samples > 2*ring.SeriesPerShard {
		m.run.Found("tenant %s still has one shard after %d samples of new series", growing, samples)
	}
	m.run.Say("the shards of tenant %s grew %d times", growing, changes)
	return err
}
