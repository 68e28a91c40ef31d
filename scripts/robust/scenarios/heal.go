package scenarios

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// Healing configures a scenario with replication factor 3 in which stores miss samples and must be
// repaired from the other replicas.
type Healing struct {
	Scenario HealScenario
	// Series is the total number of series, divided evenly among Tenants. Rate is the number of
	// samples written per second. One in LateEvery requests has samples that are between minutes
	// and an hour old.
	Series, Tenants, LateEvery int
	Rate                       float64
	// PerRequest is the number of samples in a request, a multiple of load.Names.
	PerRequest int
	// Budget is each node's --memory-budget, in bytes.
	Budget int64
	// Before is how long the cluster is measured without faults. The Away field is how long a fault
	// lasts.
	Before, Away time.Duration
}

// lateBy lists the ages of late samples. By default, a tenant accepts samples up to two hours late.
var lateBy = []time.Duration{2 * time.Minute, 17 * time.Minute, 59 * time.Minute}

// healRun is a healing scenario in progress.
type healRun struct {
	Healing
	*testbed.Run
	load  *load.Load
	meter *testbed.Meter
	check *storeCheck
	block time.Duration // block duration; 0 means the default
	// excused lists the outages during which the failed node is allowed to refuse writes.
	excused []*testbed.Outage
	// looks lists the time intervals during which the test was reading the stores.
	looks testbed.Periods
	// missed estimates how many samples each store was missing when the faults ended.
	missed map[string]int64
	// within is the time from the end of the faults until all stores had all their
	// samples. It is negative if repair stalled.
	within time.Duration
}

// minSlotAge is the minimum time between the last slot move and a fault. While a cluster forms, its
// first three nodes hold all slots. If the fault came sooner, repair would also fetch samples of
// the slots that such a node has just given away.
const minSlotAge = 2 * time.Minute

// RunHealing runs a scenario on a new cluster.
func RunHealing(ctx context.Context, r *testbed.Run, c Healing) error {
	h := &healRun{Healing: c, Run: r, within: -1}
	r.Summary = fmt.Sprintf("%.0f samples/s, down for %v", c.Rate, c.Away)
	args := []string{
		"--grpc.tls", "off", // Plaintext gRPC lets the test read each store directly.
		"--memory-budget", fmt.Sprintf("%dB", c.Budget),
	}
	if c.Scenario.blocks > 0 {
		h.block = max((c.Away / time.Duration(c.Scenario.blocks)).Truncate(time.Minute), time.Minute)
		args = append(args, "--tsdb.block-duration", h.block.String())
	}
	if err := r.Start(ctx, fleet.Config{Proxied: c.Scenario.cuts, Args: args}); err != nil {
		return err
	}
	defer r.Stop()
	if r.Nodes > 3 && c.Before < minSlotAge {
		if err := fleet.Rest(ctx, minSlotAge-c.Before); err != nil {
			return err
		}
	}
	stop, err := h.startLoad(ctx)
	if err != nil {
		return err
	}
	defer h.load.Close()
	defer stop()
	defer h.meter.Watch(ctx, true)()
	if err := h.watch(ctx); err != nil {
		return err
	}
	stop()
	if err := h.judge(); err != nil {
		return err
	}
	return h.finish(ctx)
}

// startLoad creates all series and starts writing.
func (h *healRun) startLoad(ctx context.Context) (stop func() int, err error) {
	var tenants []string
	shards := map[string]int{}
	for i := range h.Tenants {
		id := fmt.Sprintf("heal-%02d", i+1)
		tenants, shards[id] = append(tenants, id), []int{state.ShardsAll, 1, 2, 8}[i%4]
		if err := h.CreateTenant(ctx, id, state.ShardsText(int64(shards[id]))); err != nil {
			return nil, err
		}
	}
	c := load.Config{Tenants: tenants, Series: h.Series, Labels: 10, PerRequest: h.PerRequest, Late: lateBy, LateEvery: h.LateEvery}
	if h.Scenario.noLateSamples {
		c.Late = nil
	}
	if h.load, err = load.New(c, load.TargetsOf(h.Fleet.Nodes)); err != nil {
		return nil, err
	}
	if h.check, err = newStoreCheck(ctx, h.Fleet.Nodes[0], h.load, tenants, shards); err != nil {
		return nil, err
	}
	h.meter = h.NewMeter(h.load)
	h.load.Closed(ctx, h.load.Rounds(0, 1, func(int) int64 { return time.Now().UnixMilli() &^ load.LateBits }))
	return h.load.Open(ctx, h.Rate, 1), ctx.Err()
}

// settleTime is how long the load runs before anything is measured.
const settleTime = 5 * time.Second

// injectFaults runs the scenario. The shards of four tenants change meanwhile, unless the checks
// depend on which nodes hold a series.
func (h *healRun) injectFaults(ctx context.Context) error {
	if h.Nodes == 3 || h.moves() {
		defer h.Reshard(ctx, h.check.tenants[:min(4, h.Tenants)]...)()
	}
	return h.Scenario.do(ctx, h)
}

// watch runs and measures the four phases: baseline, fault, repair, and the time after repair.
func (h *healRun) watch(ctx context.Context) error {
	if err := fleet.Rest(ctx, settleTime); err != nil {
		return err
	}
	for _, p := range []struct {
		name string
		do   func(context.Context) error
	}{
		{"before", h.rest},
		{"away", h.injectFaults},
		{"healing", func(ctx context.Context) error {
			began := time.Now()
			whole, err := h.awaitWhole(ctx, h.load.Ledger())
			if !whole.IsZero() {
				h.within = whole.Sub(began)
			}
			return err
		}},
		{"after", h.rest},
	} {
		if err := h.meter.Phase(ctx, p.name, p.do); err != nil {
			return err
		}
	}
	return nil
}

const (
	// The test gives up on repair after no progress for stalledTime plus stalledBlocks block
	// durations. The timeout is long because a store collects time ranges with missing samples for
	// half a minute before it fetches them.
	stalledTime   = 90 * time.Second
	stalledBlocks = 3
	lookEvery     = 5 * time.Second
)

// moves reports whether slots move between nodes in this run. In a three-node cluster
// they cannot, because every node holds every slot.
func (h *healRun) moves() bool { return h.Scenario.moves && h.Nodes > 3 }

// count compares the samples in all stores with the acknowledged samples. If a metric name is given,
// only that metric's series are checked, and the last argument must be the index i for which
// load.Name(i) returns that name.
func (h *healRun) count(ctx context.Context, want load.Ledger, name string, part int) (all []StoreCount, err error) {
	if h.moves() {
		r, err := h.check.copies(ctx, h.Fleet.Nodes, want, name, part)
		return []StoreCount{r}, err
	}
	for _, n := range h.Fleet.Nodes {
		r, err := h.check.count(ctx, n, want, name, part)
		if err != nil {
			return nil, err
		}
		all = append(all, r)
	}
	return all, nil
}

// look spot-checks every store for missing samples. To keep the load low, it reads only
// the series of the i-th of the fifty metric names. It returns the estimated number of missing
// samples for each incomplete store, and the total number found missing in the checked series.
func (h *healRun) look(ctx context.Context, want load.Ledger, i int) (missing map[string]int64, sum int64, err error) {
	missing = map[string]int64{}
	began := time.Now()
	counts, err := h.count(ctx, want, load.Name(i), i%load.Names)
	h.looks = append(h.looks, testbed.Period{Began: began, Ended: time.Now()})
	if err != nil {
		return nil, 0, err
	}
	for _, r := range counts {
		if r.Missing > 0 {
			missing[r.Store] = r.Missing * load.Names
			sum += r.Missing
		}
	}
	return missing, sum, fleet.Rest(ctx, lookEvery)
}

// rest runs a phase without faults. It keeps spot-checking the stores as during repair,
// so that the test's reads cost the same in every phase.
func (h *healRun) rest(ctx context.Context) error {
	want := h.load.Ledger()
	d := max(h.Before, 2*h.block) // Wait at least two block durations: replicas are not compared for the block range in which a node received its slots.
	for i, end := 0, time.Now().Add(d); time.Now().Before(end); i++ {
		if _, _, err := h.look(ctx, want, i); err != nil {
			return err
		}
	}
	return nil
}

// awaitWhole waits until every store has all acknowledged samples, and returns when that was first
// observed. It returns the zero time if repair stalls.
func (h *healRun) awaitWhole(ctx context.Context, want load.Ledger) (whole time.Time, err error) {
	const looks = 3 // consecutive checks that must find no missing sample
	least, progress, limit := int64(-1), time.Now(), stalledTime+stalledBlocks*h.block
	for i, good := 0, 0; good < looks; i++ {
		began := time.Now()
		missing, sum, err := h.look(ctx, want, i)
		if err != nil {
			return time.Time{}, err
		}
		if i == 0 && h.missed == nil {
			h.missed = missing
		}
		good++
		if sum > 0 {
			good = 0
		} else if good == 1 {
			whole = began
		}
		if i%2 == 0 && sum > 0 {
			h.Say("missing: %v", missing)
		}
		if least < 0 || sum < least {
			least, progress = sum, time.Now()
		}
		if sum > 0 && time.Since(progress) > limit {
			h.Say("repair made no progress for %v; missing: %v", limit, missing)
			return time.Time{}, nil
		}
	}
	return whole, nil
}

// Limits that must hold during repair, on an otherwise idle machine.
const (
	maxHealTime = 2 * time.Minute
	// maxHealCPU limits the CPU time that a recovered node spends per missing sample.
	maxHealCPU = time.Microsecond
	// minHealed is the minimum number of missing samples for which the test enforces the CPU limit
	// per repaired sample (maxHealCPU). With fewer samples, per-series costs and noise from the
	// node's other work dominate.
	minHealed = 5_000_000
)

// judge prints the measurements and checks them against the limits.
func (h *healRun) judge() error {
	// Measure latency from the acknowledged attempt, because requests to a frozen node hang until a
	// load balancer notices the failure.
	answers := h.load.Answers()
	for i := range answers {
		answers[i].Due = answers[i].Began
	}
	h.meter.Assign(answers.Which(func(a *load.Answer) bool {
		return a.Acked() || !slices.ContainsFunc(h.excused, func(o *testbed.Outage) bool { return o.Of(a.Target) && o.During(a.Ended, a.Ended) })
	}))
	phases := h.meter.Phases
	if err := h.Print(phases...); err != nil {
		return err
	}
	within := "not reached"
	if h.within >= 0 {
		within = fmt.Sprintf("reached after %v", h.within.Round(time.Second))
	}
	limit := maxHealTime + 2*h.block // Some missing samples are only detected when their block is written.
	h.Require(h.within >= 0, "all stores have all samples: %s", within)
	h.RequireInTime(h.within <= limit, "the repair takes at most %v", limit)
	h.judgeLatency(phases, h.meter.Compactions())
	refused, memory := 0, int64(0)
	for _, p := range phases[1:] {
		memory = max(memory, p.Memory)
		refused += len(p.Refused)
	}
	h.RequireInTime(refused == 0, "writes refused by nodes without a fault: %d, at most 0", refused)
	h.Require(memory <= h.Budget, "memory of a node: %d MiB, at most %d", memory>>20, h.Budget>>20)
	healing, after := phases[2], phases[3]
	late := int64(0) // late samples that each store should have received
	for _, a := range healing.Writes {
		if a.Acked() && a.At&load.LateBits != 0 {
			late += int64(a.Samples) * min(3, int64(h.Nodes)) / int64(h.Nodes)
		}
	}
	for node, samples := range h.missed {
		if h.moves() {
			continue
		}
		// To isolate the cost of repair, subtract the CPU usage measured in the phase after it,
		// which has the same writes and test reads.
		calm := after.Used[node][testbed.CPU] / after.Took().Seconds() * healing.Took().Seconds()
		cpu := time.Duration((healing.Used[node][testbed.CPU] - calm) / float64(samples) * float64(time.Second))
		h.RequireInTime(cpu <= maxHealCPU || samples < minHealed,
			"%s spent %v of CPU time on each of about %d missing samples, at most %v if at least %d were missing", node, cpu, samples, maxHealCPU, minHealed)
		ooo, most := int64(healing.Used[node]["out of order"]), late+late/10+samples/100
		h.RequireInTime(ooo <= most, "%s appended %d out-of-order samples during repair, at most %d: it was sent about %d late samples", node, ooo, most, late)
	}
	return nil
}

// finish counts every sample on every store after the load has stopped.
func (h *healRun) finish(ctx context.Context) error {
	want := h.load.Ledger()
	if h.within >= 0 { // If repair has already stalled, waiting again is pointless.
		if _, err := h.awaitWhole(ctx, want); err != nil {
			return err
		}
	}
	counts, err := h.count(ctx, want, "", 0)
	if err != nil {
		return err
	}
	for _, r := range counts {
		h.Require(r.whole(), "%v", r)
	}
	after, err := testbed.TableOf(ctx, h.Fleet.Nodes[0])
	if err == nil && !h.moves() && !slices.EqualFunc(after.Slots, h.check.table.Slots, sameNodes) {
		err = errors.New("cannot check the stores, because slots have moved")
	}
	if err == nil {
		err = h.compare(ctx)
	}
	if err == nil && h.Scenario.after != nil {
		err = h.Scenario.after(ctx, h, want)
	}
	if err == nil {
		_, err = checkLogs(h.Run)
	}
	return err
}

// sameNodes reports whether two slots have the same replicas. It ignores their order, which changes
// when a node gets a new disk.
func sameNodes(a, b testbed.Slot) bool {
	return slices.Equal(slices.Sorted(slices.Values(a.Replicas)), slices.Sorted(slices.Values(b.Replicas)))
}

// compare runs `cluster verify` to check that all replicas are equal. The command skips the last
// two minutes.
func (h *healRun) compare(ctx context.Context) error {
	var v fleet.Verification
	if err := h.Fleet.Nodes[0].CLIJSON(ctx, &v, "cluster", "verify", "--compare", "3h"); err != nil {
		return fmt.Errorf("cluster verify: %w", err)
	}
	for _, c := range v.Checks {
		if c.Check == "samples" {
			h.Require(c.OK, "cluster verify: %s", c.Detail)
			return nil
		}
	}
	return errors.New("cluster verify did not compare the samples")
}
