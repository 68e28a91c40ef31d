package fencing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// Scenario is a fault, or several, while slots move.
type Scenario struct {
	Name string
	// do picks the nodes, starts the load, and causes the faults.
	do func(context.Context, *scenarioRun) error
}

// Config of a cluster for scenarios, which run one after the other.
type Config struct {
	Factor int // the replication factor
	Slots  int // of the ring; 0: the usual number
	// Hold is how much longer than it must be a fault lasts, so that all nodes are
	// asked meanwhile.
	Hold time.Duration
}

// Start starts the cluster.
func (c Config) Start(ctx context.Context, r *testbed.Run) error {
	return r.Start(ctx, fleet.Config{
		Factor: c.Factor, Slots: c.Slots, Proxied: true,
		Args: []string{"--grpc.tls", "off"}, // each store is asked by itself
	})
}

// scenarioRun is a scenario in progress.
type scenarioRun struct {
	*testbed.Run
	Config
	counts
	meter  *testbed.Meter
	before testbed.Table
	// leader, voters and others are the nodes by their part in Raft when the scenario
	// begins; the leader is not among the voters.
	leader         *fleet.Node
	voters, others []*fleet.Node
	weights        map[string]bool // that are not the usual ones
	excluded       bool            // the ring may not use every node
	// leaver, where it is not nil, is neither written to nor asked.
	leaver *fleet.Node
	first  []*fleet.Node // those of the beginning

	load *load.Load
	// watched are the slots that are written to, series the numbers of a series in each. parts
	// are the positions in both of what a request has: one series, or all of them.
	watched, series []int
	parts           map[*load.Template][]int
	all             *load.Template
	readers         *readers
	running         sync.WaitGroup
	stopLoad        context.CancelFunc

	mu          sync.Mutex
	observer    *fleet.Node // who is asked for the table
	slotHistory slotHistory
	unaware     []*unaware
}

// Run runs a scenario on a cluster and checks everything. An error means that it could not be
// checked.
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
			n.Thaw() // a scenario that broke off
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

// begin waits until nothing moves, and notes the nodes' roles.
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
			return fmt.Errorf("%s is no process of this fleet", m.Name)
		case m.Role == "leader":
			a.leader = n
		case m.Role == "voter":
			a.voters = append(a.voters, n)
		default:
			a.others = append(a.others, n)
		}
	}
	if a.leader == nil {
		return errors.New("a settled cluster has no leader")
	}
	a.Rng.Shuffle(len(a.voters), func(i, j int) { a.voters[i], a.voters[j] = a.voters[j], a.voters[i] })
	a.Rng.Shuffle(len(a.others), func(i, j int) { a.others[i], a.others[j] = a.others[j], a.others[i] })
	a.observer, a.meter = a.leader, a.NewMeter(nil)
	return a.awaitClosed(ctx, &a.before)
}

// patience bounds every wait of a scenario.
const patience = 90 * time.Second

// await polls the slots until ok returns true.
func (a *scenarioRun) await(ctx context.Context, what string, ok func(testbed.Table) bool) error {
	return fleet.AwaitWithin(ctx, patience, lookPace, func(ctx context.Context) error {
		t, err := a.look(ctx)
		if err == nil && !ok(t) {
			err = fmt.Errorf("waited for: %s; %d slots are moving, %d epochs open, waiting for %v", what, t.Moving, t.OpenEpochs, t.WaitingFor)
		}
		return err
	})
}

// awaitClosed waits until nothing moves, and sets t to the slots then.
func (a *scenarioRun) awaitClosed(ctx context.Context, t *testbed.Table) error {
	return a.await(ctx, "all epochs are closed", func(now testbed.Table) bool {
		*t = now
		return now.OpenEpochs == 0 && now.Moving == 0
	})
}

const (
	// writePace is between two requests of a node's writer, and mixedEvery how
	// often one has all series and not those of one slot.
	writePace  = 25 * time.Millisecond
	mixedEvery = 8
	// underWay bounds the unanswered requests of a node's writer, inFlight is their number in
	// a burst.
	underWay = 32
	inFlight = 64
)

// prepare creates a series in each of these slots, of a new tenant, and the requests for them.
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
	slots, err := a.before.SlotsOf(many)
	if err != nil {
		return err
	}
	a.watched, a.parts = watched, map[*load.Template][]int{}
	var everything []int
	for i, slot := range watched {
		number := slices.Index(slots, slot)
		if number < 0 {
			return fmt.Errorf("no series lies in slot %d of %d", slot, len(a.before.Slots))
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

// start writes to every node, queries every node and follows the slots. It returns when
// that has run for a moment.
//
// It writes to some slots, half of which satisfy preferred unless that is nil.
func (a *scenarioRun) start(ctx context.Context, preferred func(testbed.Slot) bool) error {
	if err := a.prepare(a.chooseSlots(preferred)); err != nil {
		return err
	}
	a.readers = &readers{scenarioRun: a, tenant: a.all.Tenant, asked: map[string]time.Time{}}
	if err := fleet.Await(ctx, 100*time.Millisecond, func() error { // it creates the tenant, and may lose a race for that
		if p := a.once(ctx, a.leader, a.all); !p.Acked() {
			return fmt.Errorf("the first write is refused: %d %s", p.Status, p.Says)
		}
		return nil
	}); err != nil {
		return err
	}
	a.load.Take() // these were no part of the scenario
	loading, stop := context.WithCancel(ctx)
	a.stopLoad = stop
	for i, n := range a.Fleet.Nodes {
		if n != a.leaver {
			a.running.Go(func() { a.through(loading, n, 5*i) })
			a.running.Go(func() { a.readers.ask(loading, n) })
		}
	}
	a.running.Go(func() {
		for fleet.Rest(loading, lookPace) == nil {
			_, _ = a.look(loading) // an observer that does not answer has nothing to tell
		}
	})
	return fleet.Rest(ctx, 500*time.Millisecond)
}

// once sends a request to a node, once.
func (a *scenarioRun) once(ctx context.Context, n *fleet.Node, t *load.Template) load.Answer {
	return a.load.Once(ctx, load.TargetsOf([]*fleet.Node{n})[0], t)
}

// request is the i-th request of a writer.
func (a *scenarioRun) request(i int) *load.Template {
	if i%mixedEvery == 0 {
		return a.all
	}
	return a.load.Templates[i%len(a.load.Templates)]
}

// through writes to a node until ctx ends. It does not wait for answers, because a node
// that is cut off takes seconds for each. At the end it waits for all of them.
func (a *scenarioRun) through(ctx context.Context, n *fleet.Node, first int) {
	var wg sync.WaitGroup
	defer wg.Wait()
	places := make(chan struct{}, underWay)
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

// burst sends many requests to a node at once; the function that it returns waits for the
// answers.
func (a *scenarioRun) burst(ctx context.Context, n *fleet.Node) (wait func()) {
	var wg sync.WaitGroup
	for i := range inFlight {
		wg.Go(func() { a.once(ctx, n, a.request(i)) })
	}
	return wg.Wait
}

// wait lets the load run for a while.
func (a *scenarioRun) wait(ctx context.Context, d time.Duration) { _ = fleet.Rest(ctx, d) }

// cli runs a command on the node that led at the beginning, again while there is no leader.
func (a *scenarioRun) cli(ctx context.Context, args ...string) error {
	for {
		_, err := a.leader.CLI(ctx, args...)
		if err == nil || !strings.Contains(err.Error(), "no leader") || fleet.Rest(ctx, 300*time.Millisecond) != nil {
			return err
		}
	}
}

// end restores the nodes' weights and the ring, waits until nothing moves, and stops the
// load.
func (a *scenarioRun) end(ctx context.Context) error {
	restoring, cancel := context.WithTimeout(ctx, 2*patience)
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
