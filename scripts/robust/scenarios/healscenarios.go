package scenarios

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// HealScenario is a fault that makes stores miss samples.
type HealScenario struct {
	Name string
	// nodes is the only cluster size that the scenario runs on, or 0 for any size.
	nodes int
	cuts  bool // whether the scenario partitions the network
	moves bool // whether slots or tenants move, in which case a sample's replicas are counted across all nodes
	// blocks is the number of TSDB blocks that the nodes write during the fault, each at
	// least a minute long. 0 keeps the default block duration.
	blocks int
	// noLateSamples makes the load generator send only in-order samples.
	noLateSamples bool
	// limitOfGrowth limits the p99 of writes as when a node joins or leaves (maxChangeP99). It suits a scenario whose
	// head compactions raise the p99 after the repair too.
	limitOfGrowth bool
	do            func(context.Context, *healRun) error
	// after, if not nil, runs extra checks once the load has stopped and the stores
	// have been checked.
	after func(context.Context, *healRun, load.Ledger) error
}

// On reports whether the scenario runs on a cluster of the given size.
func (s HealScenario) On(nodes int) bool { return s.nodes == 0 || s.nodes == nodes }

// HealScenarios lists all scenarios except RandomFaults, which runs once per seed.
var HealScenarios = []HealScenario{
	{Name: "calm", blocks: 2, do: func(ctx context.Context, h *healRun) error { return fleet.Rest(ctx, h.Away) }},
	{Name: "killed", do: one(testbed.Kill)},
	{Name: "alone", nodes: 3, do: one(testbed.Kill), after: askAlone},
	{Name: "resharded", nodes: 5, moves: true, do: one(testbed.Kill)},
	{Name: "frozen", do: one(testbed.Freeze)},
	{Name: "mute", cuts: true, do: one(testbed.Mute)},
	{Name: "deaf", cuts: true, do: one(testbed.Deafen)},
	{Name: "pair", cuts: true, do: one(testbed.Pair)},
	{Name: "filling", do: killedWhileFilling},
	{Name: "rolling", do: rollingRestart},
	{Name: "forgotten", blocks: 10, noLateSamples: true, limitOfGrowth: true, do: forgotten},
	{Name: "power", do: powerCut, after: toleratesAFailure},
	{Name: "emptied", moves: true, do: emptyDisk, after: loseAnother},
	{Name: "away", nodes: 5, moves: true, blocks: 5, noLateSamples: true, do: standIns},
}

// RandomFaults injects a random sequence of kills, freezes and partitions.
var RandomFaults = HealScenario{Name: "random", cuts: true, do: func(ctx context.Context, h *healRun) error {
	kinds := []testbed.Fault{testbed.Kill, testbed.Kill, testbed.Freeze, testbed.Mute, testbed.Deafen, testbed.Pair}
	for i := range 2 + h.Rng.IntN(2) {
		// The next fault may start while repair is still running.
		err := fleet.Rest(ctx, time.Duration(h.Rng.Int64N(int64(min(i, 1))*int64(h.Away)+1)))
		if err == nil {
			err = h.fail(ctx, kinds[h.Rng.IntN(len(kinds))], h.SomeNode(), h.Away)
		}
		if err != nil {
			return fmt.Errorf("fault %d: %w", i+1, err)
		}
	}
	return nil
}}

// one returns a scenario that applies the given fault to a single random node.
func one(fault testbed.Fault) func(context.Context, *healRun) error {
	return func(ctx context.Context, h *healRun) error { return h.fail(ctx, fault, h.SomeNode(), h.Away) }
}

// fail applies a fault to a node for the duration d, and waits until the node is ready again.
func (h *healRun) fail(ctx context.Context, fault testbed.Fault, n *fleet.Node, d time.Duration) error {
	var outage *testbed.Outage
	if fault.Name == testbed.Pair.Name {
		n, outage = h.cutLink(ctx, n, h.SomeNode(n))
	} else {
		outage = fault.Do(h.Run, n)
		h.excused = append(h.excused, outage)
	}
	h.Say("%s %s for %v", fault.Name, n.Name, d)
	if err := fleet.Rest(ctx, d); err != nil {
		return err
	}
	ended := time.Now()
	err := h.Return(ctx, outage)
	h.Say("%s is ready, %v after the fault", n.Name, time.Since(ended).Round(100*time.Millisecond))
	return err
}

// cutLink disconnects two nodes, and returns one that is not the leader. Both still reach a quorum and must accept
// writes, except for a node that is cut off from the leader: it misses the changes of shards, and becomes stale.
func (h *healRun) cutLink(ctx context.Context, n, peer *fleet.Node) (*fleet.Node, *testbed.Outage) {
	leader := h.Fleet.Leader(ctx)
	if n == leader {
		n, peer = peer, n
	}
	outage := h.Cut([]*fleet.Node{n}, []*fleet.Node{peer}, true, true)
	if peer == leader {
		h.excused = append(h.excused, outage)
	}
	return n, outage
}

// killedWhileFilling kills a node three times while it fetches missed samples, and then kills
// another node during the first node's next attempt.
func killedWhileFilling(ctx context.Context, h *healRun) error {
	first := h.SomeNode()
	second := h.SomeNode(first)
	if err := h.fail(ctx, testbed.Kill, first, h.Away); err != nil {
		return err
	}
	for _, n := range []*fleet.Node{first, first, first, second} {
		if err := h.awaitFilling(ctx, first); err != nil {
			return err
		}
		if err := h.fail(ctx, testbed.Kill, n, min(h.Away, 10*time.Second)); err != nil {
			return err
		}
	}
	return nil
}

// forgotten kills a node and then restarts all other nodes in turn, before the first
// node can fetch the samples it missed. The other nodes tracked the missed samples only in memory,
// so the replicas must find them by comparing their blocks. Each block is compared once, so late
// samples for older blocks are not found.
func forgotten(ctx context.Context, h *healRun) error {
	first := h.SomeNode()
	if err := h.fail(ctx, testbed.Kill, first, h.Away); err != nil {
		return err
	}
	for _, n := range h.Fleet.Others(first) {
		if err := h.fail(ctx, testbed.Kill, n, time.Second); err != nil {
			return err
		}
	}
	return nil
}

// awaitFilling waits until a store has fetched some, but not all, of its missing samples. If the
// store makes no progress or finishes at once, awaitFilling logs that and returns.
func (h *healRun) awaitFilling(ctx context.Context, n *fleet.Node) error {
	want, began := h.load.Ledger(), time.Now()
	for first := int64(-1); ; {
		r, err := h.check.count(ctx, n, want, load.Name(0), 0)
		if err != nil {
			return err
		}
		if first < 0 {
			first = r.Missing
		}
		switch {
		case r.Missing > 0 && r.Missing < first:
			h.Say("%s is partly repaired: about %d of %d samples are still missing", n.Name, r.Missing*load.Names, first*load.Names)
			return nil
		case r.Missing == 0, time.Since(began) > stalledTime:
			h.Say("%s was not observed during repair: about %d samples were missing, now %d", n.Name, first*load.Names, r.Missing*load.Names)
			return nil
		}
		if err := fleet.Rest(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
}

// rollingRestart drains, stops and starts each node in turn.
func rollingRestart(ctx context.Context, h *healRun) error {
	for _, n := range h.Fleet.Nodes {
		began, outage := time.Now(), h.Outage(n)
		h.excused = append(h.excused, outage)
		err := h.await(ctx, func(ctx context.Context) error { // Retry the drain, because the previously restarted node may not count as healthy yet.
			_, err := h.SomeNode(n).CLI(ctx, "cluster", "drain", n.Name)
			return err
		})
		if err != nil {
			return fmt.Errorf("drain %s: %w", n.Name, err)
		}
		h.Say("%s was drained in %v, and stops for %v", n.Name, time.Since(began).Round(100*time.Millisecond), h.Away/10)
		n.Stop()
		if err := fleet.Rest(ctx, h.Away/10); err != nil {
			return err
		}
		if err := h.Return(ctx, outage); err != nil {
			return err
		}
	}
	return nil
}

// askAlone stops all nodes except the node that was down, and queries that node for the period of
// its outage.
func askAlone(ctx context.Context, h *healRun, want load.Ledger) error {
	begin, end := h.excused[0].Times()
	from, to := begin.Truncate(time.Second), end.Truncate(time.Second)
	var alone *fleet.Node
	for _, n := range h.Fleet.Nodes {
		if h.excused[0].Of(n.Name) {
			alone = n
		} else {
			n.Stop()
		}
	}
	h.Say("querying only %s for its outage of %v", alone.Name, to.Sub(from))
	return h.query(ctx, alone, want, from, to, "--partial")
}

// query checks the number of samples in a time range with PromQL. The stores have already been
// checked, so one metric per tenant is enough.
func (h *healRun) query(ctx context.Context, n *fleet.Node, want load.Ledger, from, to time.Time, flags ...string) error {
	for i, tenant := range h.check.tenants {
		expr := fmt.Sprintf(`sum(count_over_time(%s[%ds]))`, load.Name(i), int(to.Sub(from).Seconds()))
		got, err := sumOn(ctx, n, append([]string{"-t", tenant, "--time", strconv.FormatInt(to.Unix(), 10), expr}, flags...))
		if err != nil {
			return err
		}
		sent := int64(0)
		for t, all := range want {
			for _, s := range all {
				if t.Tenant == tenant && from.UnixMilli() < s.At && s.At <= to.UnixMilli() {
					sent += int64(t.Samples()) / load.Names
				}
			}
		}
		if got != sent {
			h.Found("%s returns %d of %d samples for a metric of tenant %s", n.Name, got, sent, tenant)
		}
	}
	return nil
}

// sumOn queries a node with retries, because the node may need a moment to notice that other nodes
// are down.
func sumOn(ctx context.Context, n *fleet.Node, args []string) (sum int64, err error) {
	err = fleet.AwaitWithin(ctx, time.Minute, time.Second, func(ctx context.Context) error {
		out, err := n.CLI(ctx, append([]string{"query", "-o", "json"}, args...)...)
		if err != nil {
			return err
		}
		sum, err = fleet.SumOf(out)
		return err
	})
	return sum, err
}
