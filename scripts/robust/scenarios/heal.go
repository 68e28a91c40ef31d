package scenarios

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// Healing is a cluster with replication factor 3 in which stores miss samples, which they must
// get from the other replicas.
type Healing struct {
	Scenario HealScenario
	// Series are shared by the Tenants evenly. Rate is how many samples a second are written;
	// one in LateEvery requests has samples that are minutes to an hour old.
	Series, Tenants, LateEvery int
	Rate                       float64
	// PerRequest is the number of samples in a request, a multiple of load.Names.
	PerRequest int
	// Budget is each node's --memory-budget, in bytes.
	Budget int64
	// Before is how long the cluster is watched in calm, Away how long a fault lasts.
	Before, Away time.Duration
}

// lateBy are the ages of late samples. A tenant accepts up to two hours by default.
var lateBy = []time.Duration{2 * time.Minute, 17 * time.Minute, 59 * time.Minute}

// healRun is a healing in progress.
type healRun struct {
	Healing
	*testbed.Run
	load  *load.Load
	meter *testbed.Meter
	check *storeCheck
	block time.Duration // 0: the default
	// excused are the outages in which a node may refuse writes.
	excused []*testbed.Outage
	// looks are the times in which the stores were read.
	looks [][2]time.Time
	// lacked is about how many samples each store lacked when the faults had ended.
	lacked map[string]int64
	// within is how long it took then until all stores had them; negative: they did not get on.
	within time.Duration
}

// formed is how long before a fault slots must have moved last. The first three nodes had all of them, and a
// store also fetches those that it had shortly before it missed samples.
const formed = 2 * time.Minute

// RunHealing runs a scenario on a new cluster.
func RunHealing(ctx context.Context, r *testbed.Run, c Healing) error {
	h := &healRun{Healing: c, Run: r, within: -1}
	r.Summary = fmt.Sprintf("%.0f samples/s, away for %v", c.Rate, c.Away)
	args := []string{
		"--grpc.tls", "off", // each store is asked by itself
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
	if r.Nodes > 3 && c.Before < formed {
		if err := fleet.Rest(ctx, formed-c.Before); err != nil {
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

// startLoad creates all series and begins to write.
func (h *healRun) startLoad(ctx context.Context) (stop func() int, err error) {
	var tenants []string
	for i := range h.Tenants {
		tenants = append(tenants, fmt.Sprintf("heal-%02d", i+1))
	}
	c := load.Config{Tenants: tenants, Series: h.Series, Labels: 10, PerRequest: h.PerRequest, Late: lateBy, LateEvery: h.LateEvery}
	if h.Scenario.prompt {
		c.Late = nil
	}
	if h.load, err = load.New(c, load.TargetsOf(h.Fleet.Nodes)); err != nil {
		return nil, err
	}
	if h.check, err = newStoreCheck(ctx, h.Fleet.Nodes[0], h.load, tenants); err != nil {
		return nil, err
	}
	h.meter = h.NewMeter(h.load)
	h.load.Closed(ctx, h.load.Rounds(0, 1, func(int) int64 { return time.Now().UnixMilli() &^ load.LateBits }))
	return h.load.Open(ctx, h.Rate, 1), ctx.Err()
}

// settleTime is how long the load runs before anything is measured.
const settleTime = 5 * time.Second

// watch runs the phases: before, while a store misses samples, until it has them, and after.
func (h *healRun) watch(ctx context.Context) error {
	if err := fleet.Rest(ctx, settleTime); err != nil {
		return err
	}
	for _, p := range []struct {
		name string
		do   func(context.Context) error
	}{
		{"before", h.rest},
		{"away", func(ctx context.Context) error { return h.Scenario.do(ctx, h) }},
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
	// stalledTime without progress ends the wait, and so many blocks' time more. A store collects
	// what it misses for half a minute before it fetches.
	stalledTime   = 90 * time.Second
	stalledBlocks = 3
	lookEvery     = 5 * time.Second
)

// moves says whether slots change their nodes. Of three nodes each holds all of them.
func (h *healRun) moves() bool { return h.Scenario.moves && h.Nodes > 3 }

// count compares the stores with the ledger, as storeCheck.count does.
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

// look looks at one in fifty series of every store, at others for each i, so that the nodes are
// disturbed little. It returns about how many samples each lacks that lacks any, and their sum.
func (h *healRun) look(ctx context.Context, want load.Ledger, i int) (missing map[string]int64, sum int64, err error) {
	missing = map[string]int64{}
	began := time.Now()
	counts, err := h.count(ctx, want, load.Name(i), i%load.Names)
	h.looks = append(h.looks, [2]time.Time{began, time.Now()})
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

// rest watches the cluster in calm, and looks at the stores as awaitWhole does, so that both
// cost the same.
func (h *healRun) rest(ctx context.Context) error {
	want := h.load.Ledger()
	d := max(h.Before, 2*h.block) // the block in which a node got its slots is not compared
	for i, end := 0, time.Now().Add(d); time.Now().Before(end); i++ {
		if _, _, err := h.look(ctx, want, i); err != nil {
			return err
		}
	}
	return nil
}

// awaitWhole waits until every store has all samples of the ledger, and returns since when; the
// zero time if that does not get on.
func (h *healRun) awaitWhole(ctx context.Context, want load.Ledger) (whole time.Time, err error) {
	const looks = 3 // in a row, without a missing sample
	least, progress, limit := int64(-1), time.Now(), stalledTime+stalledBlocks*h.block
	for i, good := 0, 0; good < looks; i++ {
		began := time.Now()
		missing, sum, err := h.look(ctx, want, i)
		if err != nil {
			return time.Time{}, err
		}
		if i == 0 && h.lacked == nil {
			h.lacked = missing
		}
		if good++; sum > 0 {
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
			h.Say("for %v nothing has got less: %v", limit, missing)
			return time.Time{}, nil
		}
	}
	return whole, nil
}

// Bounds while replicas heal, on a machine that does nothing else.
const (
	maxHealTime = 2 * time.Minute
	// maxHealP99 is how many times as long as before a write may take.
	maxHealP99 = 1.5
	// maxHealCPU is the processor time that a returned node spends on a missing sample.
	maxHealCPU = time.Microsecond
	// minHealed is how many samples a store must have lacked for a judgement of that time: a
	// fill costs by the series, too, and the rest of the node's work varies.
	minHealed = 5_000_000
)

// p99 leaves out the writes during a look at the stores. A look costs the more the longer the run has
// lasted, and would be taken for the cost of healing.
func (h *healRun) p99(p testbed.Phase) time.Duration {
	p.Writes = p.Writes.Which(func(a *load.Answer) bool {
		return !slices.ContainsFunc(h.looks, func(l [2]time.Time) bool { return a.Began.Before(l[1]) && a.Ended.After(l[0]) })
	})
	return p.P99()
}

// judge prints what was measured and compares it with the bounds.
func (h *healRun) judge() error {
	// A write counts from the try that was acknowledged: until a load balancer notices that a
	// node is frozen, its requests wait for it.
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
	limit := maxHealTime + 2*h.block // some samples are found when their block is cut
	h.Require(h.within >= 0 && h.within <= limit, "all stores have all samples within %v: %s", limit, within)
	refused, memory, before := 0, int64(0), h.p99(phases[0])
	for _, p := range phases[1:] {
		memory = max(memory, p.Memory)
		refused += len(p.Refused)
		took := h.p99(p)
		h.Require(took.Seconds() <= maxHealP99*before.Seconds(), "p99 of writes between looks, phase %s: %v, at most %.1f times the %v of before", p.Name, took, maxHealP99, before)
	}
	h.Require(refused == 0, "writes refused by nodes without a fault: %d, at most 0", refused)
	h.Require(memory <= h.Budget, "memory of a node: %d MiB, at most %d", memory>>20, h.Budget>>20)
	healing, after := phases[2], phases[3]
	late := int64(0) // samples that each store should have
	for _, a := range healing.Writes {
		if a.Acked() && a.At&load.LateBits != 0 {
			late += int64(a.Samples) * min(3, int64(h.Nodes)) / int64(h.Nodes)
		}
	}
	for node, samples := range h.lacked {
		if h.moves() {
			continue
		}
		// Above what the node spends afterwards: then a look at the stores costs the same.
		calm := after.Used[node][testbed.CPU] / after.Took().Seconds() * healing.Took().Seconds()
		cpu := time.Duration((healing.Used[node][testbed.CPU] - calm) / float64(samples) * float64(time.Second))
		h.Require(cpu <= maxHealCPU || samples < minHealed,
			"%s spent %v of processor time on each of about %d missing samples, at most %v if there are %d", node, cpu, samples, maxHealCPU, minHealed)
		ooo, most := int64(healing.Used[node]["out of order"]), late+late/10+samples/100
		h.Require(ooo <= most, "%s appended %d samples out of order meanwhile, at most %d: it was sent about %d late ones", node, ooo, most, late)
	}
	return nil
}

// finish counts every sample on every store, now that none is under way.
func (h *healRun) finish(ctx context.Context) error {
	want := h.load.Ledger()
	if h.within >= 0 { // else it is known to lack some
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
		err = errors.New("slots have moved: the stores cannot be judged")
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

// sameNodes leaves out the order of the replicas, which changes when a node gets a new disk.
func sameNodes(a, b testbed.Slot) bool {
	return slices.Equal(slices.Sorted(slices.Values(a.Replicas)), slices.Sorted(slices.Values(b.Replicas)))
}

// compare asks the cluster whether all replicas are equal. It leaves out the last two minutes.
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
	return errors.New("cluster verify has not compared the samples")
}
