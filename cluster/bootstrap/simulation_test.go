package bootstrap

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// machine is a simulated node: a disk that survives restarts, and a process.
type machine struct {
	world *world
	name  string
	list  []string

	mu      sync.Mutex
	store   [16]byte
	cluster string
	promise *entry.Promise

	service *Service // nil while the machine is down
	stop    context.CancelFunc
}

func (m *machine) address() string { return strings.Replace(m.name, "n", "192.0.2.", 1) + ":1" }

func (m *machine) Credentials() *pki.Credentials {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.cluster == "" {
		return nil
	}
	return &pki.Credentials{Identity: pki.Identity{Cluster: m.cluster}}
}

func (m *machine) Promise() *entry.Promise {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.promise
}

func (m *machine) free(held *entry.Promise) error {
	switch {
	case m.cluster != "":
		return entry.ErrExists
	case m.promise != held:
		return entry.ErrPromised
	}
	return nil
}

func (m *machine) SetPromise(old, next *entry.Promise) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.free(old); err != nil {
		return err
	}
	m.promise = next
	return nil
}

func (m *machine) Init(_ context.Context, r entry.InitRequest) (*entry.InitResult, error) {
	time.Sleep(m.world.delay())
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.free(r.Promise); err != nil {
		return nil, err
	}
	m.cluster, m.promise = m.world.nextCluster(), nil
	return &entry.InitResult{Name: m.cluster}, nil
}

func (m *machine) Join(_ context.Context, r entry.JoinRequest) error {
	time.Sleep(m.world.delay())
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.cluster != "" {
		return entry.ErrExists
	}
	m.cluster, m.promise = r.Token, nil // in the simulation, a token is the name of its cluster
	return nil
}

// world is a simulated network of machines with configurable faults.
type world struct {
	machines []*machine

	mu      sync.Mutex
	random  *rand.Rand
	created int
	loss    float64
	cut     string // name of the machine that is partitioned from all others; "" for none
	// If hub is true, every machine lists only the first machine and discovers the rest through it.
	hub bool
	// disksFail enables disk loss. It is set only if every machine is in the --join lists, because
	// otherwise a disk loss could lead to a second cluster.
	disksFail bool
}

// delay returns a random network delay: usually short, sometimes longer than the interval between
// rounds.
func (w *world) delay() time.Duration {
	if w.chance(0.2) {
		return time.Duration(w.int(2000)) * time.Millisecond
	}
	return time.Duration(w.int(50)) * time.Millisecond
}

func (w *world) int(n int) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.random.IntN(n)
}

func (w *world) nextCluster() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.created++
	return fmt.Sprintf("cluster-%d", w.created)
}

// set sets the network's message loss rate and the machine that is partitioned from the
// others.
func (w *world) set(loss float64, cut string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.loss, w.cut = loss, cut
}

func (w *world) network() (loss float64, cut string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.loss, w.cut
}

func (w *world) chance(p float64) bool { return float64(w.int(1000)) < p*1000 }

func (w *world) dial(from *machine) func(context.Context, string, *clusterpb.MeetRequest) (*clusterpb.MeetResponse, error) {
	return func(ctx context.Context, address string, r *clusterpb.MeetRequest) (*clusterpb.MeetResponse, error) {
		time.Sleep(w.delay())
		at := slices.IndexFunc(w.machines, func(m *machine) bool { return m.address() == address })
		loss, cut := w.network()
		if at < 0 || (from.name == cut) != (w.machines[at].name == cut) || w.chance(loss) {
			return nil, errors.New("no route")
		}
		to := w.machines[at]
		to.mu.Lock()
		service := to.service
		to.mu.Unlock()
		if service == nil {
			return nil, errors.New("connection refused")
		}
		said, err := service.Meet(ctx, &clusterpb.MeetRequest{From: r.GetFrom(), Promise: r.GetPromise()})
		if r.GetToken() && err == nil {
			said.Token = said.GetClusterId()
		}
		time.Sleep(w.delay())
		if w.chance(loss) {
			return nil, errors.New("the answer was lost")
		}
		return said, err
	}
}

// noState is a stub Cluster with an empty control state. The simulation only reads the cluster name
// from it.
type noState struct{ Cluster }

func (noState) State() *state.State { return state.EmptyState() }

func (m *machine) start() {
	b := New(Config{
		Name: m.name, StoreID: m.store, Address: m.address, List: m.list, Expect: 3,
		Member: m, Meet: m.world.dial(m), Log: slog.New(slog.DiscardHandler),
	})
	ctx, stop := context.WithCancel(context.Background())
	m.mu.Lock()
	m.service, m.stop = &Service{Bootstrap: b, Admission: &Admission{Cluster: noState{}}}, stop
	m.mu.Unlock()
	go b.Run(ctx)
}

func (m *machine) kill() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.service != nil {
		m.stop()
		m.service = nil
	}
}

// loseDisk replaces the disk of a machine that is down.
func (m *machine) loseDisk() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cluster, m.promise = "", nil
	for i := range m.store {
		m.store[i] = byte(m.world.int(256))
	}
}

// clusters returns the distinct clusters that the machines' disks belong to.
func (w *world) clusters() []string {
	var out []string
	for _, m := range w.machines {
		if c := m.Credentials(); c != nil && !slices.Contains(out, c.Identity.Cluster) {
			out = append(out, c.Identity.Cluster)
		}
	}
	return out
}

// newWorld creates three machines that are in every address list and up to two that are not, with
// names in random order.
func newWorld(seed uint64) *world {
	w := &world{random: rand.New(rand.NewPCG(seed, 1)), hub: seed%3 == 0}
	var listed []string
	for _, i := range w.random.Perm(5)[:3+w.int(3)] {
		m := &machine{world: w, name: fmt.Sprintf("n%d", i+1)}
		m.loseDisk()
		w.machines = append(w.machines, m)
		if len(listed) < 3 {
			listed = append(listed, m.address())
		}
	}
	w.disksFail = !w.hub && len(w.machines) == len(listed)
	for _, m := range w.machines {
		m.list = listed
		if w.hub {
			m.list = listed[:1]
			continue
		}
		if w.chance(0.3) { // some operators omit the machine itself from its list
			m.list = slices.DeleteFunc(slices.Clone(listed), func(at string) bool { return at == m.address() })
		}
	}
	return w
}

// disturb injects one random fault or recovery.
func (w *world) disturb() {
	loss, _ := w.network()
	m := w.machines[w.int(len(w.machines))]
	running := func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		return m.service != nil
	}()
	switch w.int(6) {
	case 0, 1:
		m.kill()
	case 2:
		m.kill()
		if w.disksFail && w.chance(0.3) {
			m.loseDisk()
		}
	case 3:
		w.set(loss, m.name)
	case 4:
		w.set(loss, "")
	default:
		if !running {
			m.start()
		}
	}
}

// giveUpLostFounders simulates an operator running forget-founder on every node that waits for a
// cluster to be created by a node whose disk is lost.
func (w *world) giveUpLostFounders() {
	for _, m := range w.machines {
		p := m.Promise()
		if p != nil && !slices.ContainsFunc(w.machines, func(f *machine) bool { return fmt.Sprintf("%x", f.store) == p.Store }) {
			_ = m.SetPromise(p, nil)
		}
	}
}

func TestThereIsNeverASecondCluster(t *testing.T) {
	for seed := range testkit.Cases(100, 300) {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(uint64(seed))
			defer w.end()
			w.set(float64(w.int(20))/100, "")
			for _, m := range w.machines {
				time.Sleep(w.delay())
				m.start()
			}
			for range w.int(40) {
				w.disturb()
				time.Sleep(time.Duration(w.int(3000)) * time.Millisecond)
				if c := w.clusters(); len(c) > 1 {
					t.Fatalf("seed %d: %v", seed, c)
				}
			}
			w.awaitCluster(t, fmt.Sprintf("seed %d", seed))
		})
	}
}

// awaitCluster restarts all machines on a fault-free network and waits until they form one cluster.
func (w *world) awaitCluster(t *testing.T, story string) {
	t.Helper()
	w.set(0, "")
	for _, m := range w.machines {
		m.kill()
		m.start()
	}
	for range 120 {
		time.Sleep(time.Second)
		w.giveUpLostFounders()
		if c := w.clusters(); len(c) > 1 {
			t.Fatalf("%s: %v", story, c)
		}
		if !slices.ContainsFunc(w.machines, func(m *machine) bool { return m.Credentials() == nil }) {
			return
		}
	}
	var reasons []string
	for _, m := range w.machines {
		reasons = append(reasons, m.name+": "+m.service.Waiting())
	}
	t.Fatalf("%s: no cluster after two minutes:\n%s", story, strings.Join(reasons, "\n"))
}

func (w *world) end() {
	for _, m := range w.machines {
		m.kill()
	}
	time.Sleep(time.Minute) // let the machines' pending calls finish
}

// Two nodes that both try to create the cluster may each hold a peer's promise that the other
// needs. This must not deadlock.
func TestNodesAgreeOnAFounderWhateverTheyHavePromised(t *testing.T) {
	const nodes, choices = 3, 4 // each node has promised to let one of the three nodes create the cluster, or has promised nothing
	for promises := range choices * choices * choices {
		synctest.Test(t, func(t *testing.T) {
			w := &world{random: rand.New(rand.NewPCG(1, 1))}
			defer w.end()
			for i := range nodes {
				w.machines = append(w.machines, &machine{world: w, name: fmt.Sprintf("n%d", i+1)})
				w.machines[i].loseDisk()
			}
			story, left := "promises:", promises
			for _, m := range w.machines {
				for _, other := range w.machines {
					m.list = append(m.list, other.address())
				}
				if left%choices < nodes {
					f := w.machines[left%choices]
					m.promise = &entry.Promise{Founder: f.name, Store: hex.EncodeToString(f.store[:]), Address: f.address()}
					story += " " + m.name + " to " + f.name
				}
				left /= choices
			}
			w.awaitCluster(t, story)
		})
	}
}
