package fencing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// Scenario injects one or more faults while slots move.
type Scenario struct {
	Name string
	// do picks the nodes, starts the write load and injects the faults.
	do func(context.Context, *scenarioRun) error
}

// Config configures a cluster on which scenarios run sequentially.
type Config struct {
	Factor int // replication factor
	Slots  int // number of slots in the ring; 0 means the default
	// Hold prolongs each fault, so that every node is queried during the fault.
	Hold time.Duration
}

// Start starts the cluster. Its tenants use all slots, so that a scenario can write to any slot.
func (c Config) Start(ctx context.Context, r *testbed.Run) error {
	err := r.Start(ctx, fleet.Config{
		Factor: c.Factor, Slots: c.Slots, Proxied: true,
		Args: []string{"--grpc.tls", "off"}, // Plaintext gRPC lets the test read each store directly.
	})
	if err != nil {
		return err
	}
	if err = r.UseAllSlots(ctx); err != nil {
		r.Stop()
	}
	return err
}

// scenarioRun is a scenario in progress.
type scenarioRun struct {
	*testbed.Run
	Config
	counts
	meter  *testbed.Meter
	before testbed.Table
	// These three fields group the nodes by their Raft role at the start of the scenario: the
	// leader, the other voters, and the non-voters.
	leader         *fleet.Node
	voters, others []*fleet.Node
	weights        map[string]bool // whether a node's weight differs from the default, by node name
	excluded       bool            // whether some nodes are excluded from the ring
	// leaver is the node being removed, or nil. It receives no writes or queries.
	leaver *fleet.Node
	first  []*fleet.Node // nodes at the start of the scenario

	load *load.Load
	// watched lists the slots that the test writes to, and the series slice holds the ID
	// of one series in each slot. The parts map gives, for each prebuilt request, the indexes of
	// its series in both slices. A request has either one series or all of them.
	watched, series []int
	parts           map[*load.Template][]int
	all             *load.Template
	readers         *readers
	running         sync.WaitGroup
	stopLoad        context.CancelFunc

	mu          sync.Mutex
	observer    *fleet.Node // node from which the slot table is read
	slotHistory slotHistory
	unaware     []*unaware
}

// Run runs the scenario on a cluster and checks the outcome. Failed checks are recorded in r; an
// error means that the scenario could not be completed.
func (s Scenario) Run(ctx context.Context, c Config, r *testbed.Run) error {
	a := &scenarioRun{Run: r, Config: c, first: slices.Clone(r.Fleet.Nodes), slotHistory: slotHistory{}, weights: map[string]bool{}}
	if err := a.begin(ctx); err != nil {
		return err
	}
	defer func() {
		if a.stopLoad != nil {
			a.stopLoad()
		}
		for _, n := range r.Fleet.Nodes {
			n.Thaw() // An aborted scenario may have left the node frozen.
		}
		r.Fleet.Links.Heal(false)
		a.running.Wait()
		if a.load != nil {
			a.load.Close()
		}
	}()
	counted := a.meter.Look(ctx)
	if err := s.do(ctx, a); err != nil {
		return err
	}
	if err := a.end(ctx); err != nil {
		return fmt.Errorf("restore the cluster: %w", err)
	}
	return a.check(ctx, counted)
}

// begin waits until no slots are moving, and records the nodes' Raft roles.
func (a *scenarioRun) begin(ctx context.Context) error {
	if err := a.Fleet.Settle(ctx); err != nil {
		return err
	}
	st, err := a.Fleet.Nodes[0].LocalStatus(ctx)
	if err != nil {
		return err
	}
	for _, m := range st.Nodes {
		switch n := a.Fleet.Node(m.Name); {
		case n == nil:
			return fmt.Errorf("member %s is not a process of this test cluster", m.Name)
		case m.Role == "leader":
			a.leader = n
		case m.Role == "voter":
			a.voters = append(a.voters, n)
		default:
			a.others = append(a.others, n)
		}
	}
	if a.leader == nil {
		return errors.New("the cluster has settled but has no leader")
	}
	a.Rng.Shuffle(len(a.voters), func(i, j int) { a.voters[i], a.voters[j] = a.voters[j], a.voters[i] })
	a.Rng.Shuffle(len(a.others), func(i, j int) { a.others[i], a.others[j] = a.others[j], a.others[i] })
	a.observer, a.meter = a.leader, a.NewMeter(nil)
	return a.awaitClosed(ctx, &a.before)
}

// waitTimeout is the timeout for every wait in a scenario.
const waitTimeout = 90 * time.Second

// await polls the slot table until it satisfies the given condition.
func (a *scenarioRun) await(ctx context.Context, what string, ok func(testbed.Table) bool) error {
	return fleet.AwaitWithin(ctx, waitTimeout, lookPace, func(ctx context.Context) error {
		t, err := a.look(ctx)
		if err == nil && !ok(t) {
			err = fmt.Errorf("waiting for %s: %d slots are moving, %d epochs are open, blocked by %v", what, t.Moving, t.OpenEpochs, t.WaitingFor)
		}
		return err
	})
}

// awaitClosed waits until no slots are moving and all epochs are closed, and stores the slot table
// in t.
func (a *scenarioRun) awaitClosed(ctx context.Context, t *testbed.Table) error {
	return a.await(ctx, "all epochs to close", func(now testbed.Table) bool {
		*t = now
		return now.OpenEpochs == 0 && now.Moving == 0
	})
}

const (
	// writePace is the interval between write requests to a node. Most requests contain a single
	// series, but every eighth (mixedEvery) contains the series of all slots under test.
	writePace  = 25 * time.Millisecond
	mixedEvery = 8
	// maxPending limits the in-flight requests to each node. inFlight is the number of requests in a
	// burst.
	maxPending = 32
	inFlight   = 64
)

// prepare builds write requests for a new tenant with one series in each of the given slots.
func (a *scenarioRun) prepare(watched []int) (err error) {
	const labels, perSlot = 10, 20
	tenant := fmt.Sprintf("fence-%d", time.Now().UnixMilli())
	if a.load, err = load.New(load.Config{Tenants: []string{tenant}, InFlight: inFlight}, load.TargetsOf(a.Fleet.Nodes)); err != nil {
		return err
	}
	many, err := load.NewTemplate(tenant, load.From(0, perSlot*len(a.before.Slots)), labels)
	if err != nil {
		return err
	}
	slots, err := a.before.SlotsOf(many, state.ShardsAll)
	if err != nil {
		return err
	}
	a.watched, a.parts = watched, map[*load.Template][]int{}
	var everything []int
	for i, slot := range watched {
		number := slices.Index(slots, slot)
		if number < 0 {
			return fmt.Errorf("no series hashes to slot %d of %d", slot, len(a.before.Slots))
		}
		t, err := load.NewTemplate(tenant, load.From(number, 1), labels)
		if err != nil {
			return err
		}
		a.series, everything = append(a.series, number), append(everything, i)
		a.load.Templates, a.parts[t] = append(a.load.Templates, t), []int{i}
	}
	a.all, err = load.NewTemplate(tenant, slices.Values(a.series), labels)
	a.parts[a.all] = everything
	return err
}

// start starts writing to and querying every node, and polling the slot table. It returns after the
// load has run briefly.
//
// The writes go to random slots. If the filter is not nil, half of those slots match it.
func (a *scenarioRun) start(ctx context.Context, preferred func(testbed.Slot) bool) error {
	if err := a.prepare(a.chooseSlots(preferred)); err != nil {
		return err
	}
	a.readers = &readers{scenarioRun: a, tenant: a.all.Tenant, asked: map[string]time.Time{}}
	if err := fleet.Await(ctx, 100*time.Millisecond, func() error { // Retry, because the first write races with other attempts to create the tenant.
		if p := a.once(ctx, a.leader, a.all); !p.Acked() {
			return fmt.Errorf("the first write was refused: %d %s", p.Status, p.Says)
		}
		return nil
	}); err != nil {
		return err
	}
	a.load.Take() // Discard the responses to the setup writes.
	loading, stop := context.WithCancel(ctx)
	a.stopLoad = stop
	for i, n := range a.Fleet.Nodes {
		if n != a.leaver {
			a.running.Go(func() { a.writeTo(loading, n, 5*i) })
			a.running.Go(func() { a.readers.ask(loading, n) })
		}
	}
	a.running.Go(func() {
		for fleet.Rest(loading, lookPace) == nil {
			_, _ = a.look(loading) // Ignore errors: a failed poll only means one observation less of the slot table.
		}
	})
	return fleet.Rest(ctx, 500*time.Millisecond)
}

// once sends a write request to a node without retrying.
func (a *scenarioRun) once(ctx context.Context, n *fleet.Node, t *load.Template) load.Answer {
	return a.load.Once(ctx, load.TargetsOf([]*fleet.Node{n})[0], t)
}

// request returns the prebuilt write request to send as the i-th request to a node.
func (a *scenarioRun) request(i int) *load.Template {
	if i%mixedEvery == 0 {
		return a.all
	}
	return a.load.Templates[i%len(a.load.Templates)]
}

// writeTo writes to a node until ctx is done. Requests are concurrent, because a partitioned node
// takes seconds to respond to each. It waits for all responses before returning.
func (a *scenarioRun) writeTo(ctx context.Context, n *fleet.Node, first int) {
	var wg sync.WaitGroup
	defer wg.Wait()
	places := make(chan struct{}, maxPending)
	for i := first; ; i++ {
		select {
		case places <- struct{}{}:
		case <-ctx.Done():
			return
		}
		wg.Go(func() {
			defer func() { <-places }()
			a.once(context.WithoutCancel(ctx), n, a.request(i))
		})
		if fleet.Rest(ctx, writePace) != nil {
			return
		}
	}
}

// burst sends many concurrent requests to a node, and returns a function that waits for the
// responses.
func (a *scenarioRun) burst(ctx context.Context, n *fleet.Node) (wait func()) {
	var wg sync.WaitGroup
	for i := range inFlight {
		wg.Go(func() { a.once(ctx, n, a.request(i)) })
	}
	return wg.Wait
}

// wait sleeps for d while the load keeps running.
func (a *scenarioRun) wait(ctx context.Context, d time.Duration) { _ = fleet.Rest(ctx, d) }

// cli runs a command on the scenario's initial leader, and retries while the cluster has no leader.
func (a *scenarioRun) cli(ctx context.Context, args ...string) error {
	for {
		_, err := a.leader.CLI(ctx, args...)
		if err == nil || !strings.Contains(err.Error(), "no leader") || fleet.Rest(ctx, 300*time.Millisecond) != nil {
			return err
		}
	}
}

// end undoes the scenario's changes to node weights and ring membership, waits until no
// slots are moving, and stops the write load.
func (a *scenarioRun) end(ctx context.Context) error {
	restoring, cancel := context.WithTimeout(ctx, 2*waitTimeout)
	defer cancel()
	if a.excluded {
		if err := a.setRingNodes(restoring, nil); err != nil {
			return err
		}
	}
	for name, other := range a.weights {
		if other {
			if err := a.setWeight(restoring, a.Fleet.Node(name), usual); err != nil {
				return err
			}
		}
	}
	if err := a.Fleet.Settle(ctx); err != nil {
		return err
	}
	a.observeFrom(a.leader)
	var closed testbed.Table
	if err := a.awaitClosed(ctx, &closed); err != nil {
		return err
	}
	a.stopLoad()
	a.running.Wait()
	return nil
}
