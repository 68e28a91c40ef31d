package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// testTiming keeps tests fast but tolerates two busy CPUs: heartbeats and votes wait for the disk,
// and a leadership transfer may take as long as an election.
var testTiming = timing.Timing{
	Heartbeat: time.Second, Election: 2 * time.Second, Lease: time.Second,
	Report: 100 * time.Millisecond, Round: 100 * time.Millisecond, Fresh: 3 * time.Second,
	Stable: 200 * time.Millisecond, Pair: 200 * time.Millisecond, Spare: 5 * time.Second, Batch: 100 * time.Millisecond,
	Ask: 30 * time.Second,
}

// requestTimeout is the timeout of a request in these tests.
const requestTimeout = 60 * time.Second

// bed is a test cluster of real nodes, each with its own address, door and data directory.
type bed struct {
	t     *testing.T
	nodes []*bedNode
	// timing holds the timeouts and intervals for nodes that are added later.
	timing timing.Timing
	// adjust, if set, modifies the i-th node before it is opened.
	adjust func(n *Node, i int)
	// skew is how far each node's clock is ahead, by node name.
	skew map[string]time.Duration
}

// bedNode is one node of a test cluster. It persists across restarts of the node.
type bedNode struct {
	bed     *bed
	name    string
	zone    string
	dir     string
	address string
	store   [16]byte
	timing  timing.Timing
	hints   []string

	node *Node
	door *door.Door
	grpc *grpc.Server
	run  chan struct{}
	// last is the newest control state revision that the node has published, including
	// before restarts.
	last      atomic.Uint64
	backwards atomic.Bool
}

// TestMain checks for goroutines leaked by tests that run outside a synctest bubble.
func TestMain(m *testing.M) {
	// Raft may never complete a future that is pending at shutdown.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/muster-metrics/muster/cluster/consensus.answerOf"))
}

// withBed runs a test with an empty test cluster on the virtual clock, in parallel with other
// tests.
func withBed(t *testing.T, test func(t *testing.T, b *bed)) {
	t.Helper()
	testkit.Long(t)
	t.Parallel()
	testkit.Bubble(t, func(t *testing.T) { test(t, newBed(t)) })
}

func newBed(t *testing.T) *bed {
	t.TempDir() // register the directory's cleanup first, so that it runs after the nodes have stopped
	b := &bed{t: t, timing: testTiming}
	t.Cleanup(func() {
		for _, n := range b.nodes {
			n.stop()
			if n.backwards.Load() {
				t.Errorf("%s: a watcher saw the state go backwards", n.name)
			}
		}
	})
	return b
}

// address returns a listen address with a free port on the i-th host.
func (b *bed) address(i int) string { return testkit.Host(b.t, i) + ":0" }

// asError returns a problem's text as an error, or nil if the text is empty.
func asError(problem string) error {
	if problem == "" {
		return nil
	}
	return errors.New(problem)
}

// add creates and starts a node that belongs to no cluster.
func (b *bed) add(name string) *bedNode {
	b.t.Helper()
	n := &bedNode{
		bed: b, name: name, dir: filepath.Join(b.t.TempDir(), name), timing: b.timing,
		address: b.address(len(b.nodes) + 1),
	}
	if _, err := rand.Read(n.store[:]); err != nil {
		b.t.Fatal(err)
	}
	b.nodes = append(b.nodes, n)
	n.start()
	return n
}

// start opens the node at its previous address.
func (n *bedNode) start() {
	n.bed.t.Helper()
	if err := n.tryStart(); err != nil {
		n.bed.t.Fatalf("start %s: %v", n.name, err)
	}
}

func (n *bedNode) tryStart() error {
	time.Sleep(time.Millisecond) // advance the clock, so that the node can recognize contacts from before its start
	log := slog.New(slog.DiscardHandler)
	if os.Getenv("MUSTER_TEST_LOG") != "" {
		log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelInfo})).With("on", n.name)
	}
	var node atomic.Pointer[Node]
	n.door = door.New(door.Config{Log: log, Addresses: func(name string) (string, bool) {
		if x := node.Load(); x != nil {
			return x.AddressOf(name)
		}
		return "", false
	}})
	if err := n.door.Listen(n.address); err != nil {
		return err
	}
	n.address = n.door.Addr().String()
	var err error
	n.node, err = New(Config{
		Dir: n.dir, Name: n.name, Zone: n.zone, Advertise: func() string { return n.address },
		StoreID: n.store, Door: n.door, Log: log, Version: "test", Ballast: 1 << 20, Timing: n.timing, Hints: n.hints,
		Clock: func() time.Time { return time.Now().Add(n.bed.skew[n.name]) },
	})
	if err != nil {
		return err
	}
	node.Store(n.node)
	if n.bed.adjust != nil {
		n.bed.adjust(n.node, slices.Index(n.bed.nodes, n))
	}
	served := n.last.Swap(0)
	n.node.OnChange(func(c consensus.Change) {
		if n.node.fsm.Doubted() != "" && c.New.Revision() == n.last.Load() {
			return // a control state that differs from the cluster's may be replaced without a new revision
		}
		if c.New.Revision() <= n.last.Swap(c.New.Revision()) || n.node.fsm.Applied() >= c.New.Revision() {
			n.backwards.Store(true)
		}
	})
	err = n.node.Open(n.bed.t.Context())
	if err != nil {
		_ = n.node.Close()
		n.door.Close()
		n.node = nil
		return err
	}
	if st := n.node.State(); st.Revision() < served {
		n.bed.t.Errorf("%s has served by revision %d and comes back at %d", n.name, served, st.Revision())
	}
	n.grpc = grpc.NewServer(n.door.ServerOptions()...)
	n.node.RegisterControl(n.grpc)
	n.run = make(chan struct{})
	go func() {
		defer close(n.run)
		_ = n.grpc.Serve(n.door.Listener(door.ProtocolGRPC))
	}()
	return nil
}

// stop closes the node abruptly, without transferring leadership.
func (n *bedNode) stop() {
	n.bed.t.Helper()
	if n.node == nil {
		return
	}
	if err := n.node.Close(); err != nil {
		n.bed.t.Errorf("close %s: %v", n.name, err)
	}
	n.grpc.Stop()
	n.door.Close()
	<-n.run
	n.node = nil
}

func (n *bedNode) restart() {
	n.bed.t.Helper()
	n.stop()
	n.start()
}

func (n *bedNode) ctx() context.Context {
	ctx, cancel := context.WithTimeout(n.bed.t.Context(), requestTimeout)
	n.bed.t.Cleanup(cancel)
	return ctx
}

// init creates a cluster on the node.
func (n *bedNode) init(r entry.InitRequest) *entry.InitResult {
	n.bed.t.Helper()
	res, err := n.node.Init(n.ctx(), r)
	if err != nil {
		n.bed.t.Fatalf("init on %s: %v", n.name, err)
	}
	return res
}

func (n *bedNode) join(token string, via *bedNode) {
	n.bed.t.Helper()
	if err := n.node.Join(n.ctx(), entry.JoinRequest{Token: token, Address: via.address}); err != nil {
		n.bed.t.Fatalf("join of %s: %v", n.name, err)
	}
	st := n.node.State()
	if !n.node.Formation.IsActive() {
		n.bed.t.Fatalf("%s has joined and is not active: %v", n.name, st.Member(n.name))
	}
}

// propose commits a change and fails the test if it is refused.
func (n *bedNode) propose(cmd *clusterpb.Command) *clusterpb.ProposeResponse {
	n.bed.t.Helper()
	answer, err := n.node.Propose(n.ctx(), cmd)
	if err != nil {
		n.bed.t.Fatalf("propose on %s: %v", n.name, err)
	}
	if r := answer.GetRefusal(); r != nil {
		n.bed.t.Fatalf("propose on %s: refused: %s", n.name, r.GetMessage())
	}
	return answer
}

// reaches proposes changes until a response lists exactly these nodes as having applied it. Retries
// are needed because a new leader may not have all reports yet.
func (n *bedNode) reaches(names ...string) {
	n.bed.t.Helper()
	try := 0
	testkit.Eventually(n.bed.t, fmt.Sprintf("a change on %s reaches %v", n.name, names), func() error {
		try++
		id := fmt.Sprintf("reach-%s-%d", n.name, try)
		answer := n.propose(clustertest.PutTenant(id))
		for _, other := range n.bed.running() {
			if slices.Contains(answer.GetApplied(), other.name) && other.node.State().Tenant(id) == nil {
				n.bed.t.Errorf("%s does not know %s, though the answer says so", other.name, id)
			}
		}
		if slices.Equal(answer.GetApplied(), names) {
			return nil
		}
		return fmt.Errorf("applied by %v, pending %v", answer.GetApplied(), answer.GetPending())
	})
}

// cluster creates a cluster of n active nodes, named n1, n2 and so on.
func (b *bed) cluster(n int, r entry.InitRequest) []*bedNode {
	b.t.Helper()
	if r.JoinTokens == 0 {
		r.JoinTokens = n
	}
	if r.Slots == 0 {
		r.Slots = 64
	}
	first := b.add("n1")
	tokens := first.init(r).JoinTokens
	for i := 1; i < n; i++ {
		b.add(fmt.Sprintf("n%d", i+1)).join(tokens[i-1], first)
	}
	return b.nodes
}

// running returns the nodes that are not stopped.
func (b *bed) running() []*bedNode {
	return slices.DeleteFunc(slices.Clone(b.nodes), func(n *bedNode) bool { return n.node == nil })
}

// agree waits until all running nodes have the same control state.
func (b *bed) agree() {
	b.t.Helper()
	testkit.Eventually(b.t, "all nodes have one state", func() error {
		var lines []string
		same := true
		var first *state.State
		for _, n := range b.running() {
			st := n.node.State()
			if first == nil {
				first = st
			}
			same = same && st.Revision() == first.Revision() && st.Hash() == first.Hash() && st.Revision() > 0
			lines = append(lines, fmt.Sprintf("%s at %d (%x)", n.name, st.Revision(), st.Hash()))
		}
		if same {
			return nil
		}
		return errors.New(strings.Join(lines, ", "))
	})
}

// leader waits until all running nodes agree on a running leader, and returns it.
func (b *bed) leader() *bedNode {
	b.t.Helper()
	var leader *bedNode
	testkit.Eventually(b.t, "a leader that all know", func() error {
		leader = nil
		name := ""
		for i, n := range b.running() {
			l, _ := n.node.Leader()
			if l == "" || i > 0 && l != name {
				return fmt.Errorf("%s says %q, others %q", n.name, l, name)
			}
			name = l
		}
		for _, n := range b.running() {
			if n.name == name && n.node.raft.Engine().Raft.State().String() == "Leader" {
				leader = n
				return nil
			}
		}
		return errors.New(name + " is not the leader")
	})
	return leader
}

// followsOnly raises a follower's timeouts, so that it does not become the leader through a
// spurious election on a busy machine.
func (n *bedNode) followsOnly() {
	n.bed.t.Helper()
	r := n.node.raft.Engine().Raft
	c := r.ReloadableConfig()
	c.HeartbeatTimeout, c.ElectionTimeout = time.Hour, time.Hour
	if err := r.ReloadConfig(c); err != nil {
		n.bed.t.Fatal(err)
	}
}

// voters waits until every node's Raft configuration has the given number of voters. Checking only
// the leader is not enough, because its successor may not know of a promotion yet.
func (b *bed) voters(want int) {
	b.t.Helper()
	testkit.Eventually(b.t, fmt.Sprintf("%d voters", want), func() error {
		for _, n := range b.running() {
			e := n.node.raft.Engine()
			if e == nil {
				return errors.New(n.name + " has stopped")
			}
			have := 0
			servers := e.Raft.GetConfiguration().Configuration().Servers
			for _, s := range servers {
				if s.Suffrage == 0 {
					have++
				}
			}
			if have != want {
				return fmt.Errorf("on %s %d of %d servers vote", n.name, have, len(servers))
			}
		}
		return nil
	})
}

// settled waits until no running node is joining, every slot is fully replicated and evenly placed,
// and no epoch is open.
func (b *bed) settled() {
	b.t.Helper()
	testkit.Eventually(b.t, "every slot has its replicas", func() error {
		st := b.running()[0].node.State()
		for _, n := range b.running() {
			if st.Member(n.name).GetState() == clusterpb.MemberState_JOINING {
				return errors.New(n.name + " is joining")
			}
		}
		for _, r := range st.Rings() {
			nodes := st.Eligible(r)
			want := min(r.RF(), len(nodes))
			for i := range r.Table.Slots() {
				if got := r.Table.At(i).Replicas.Len(); got != want {
					return fmt.Errorf("ring %s slot %d has %d replicas, want %d", r.Spec.GetName(), i, got, want)
				}
			}
			if open := r.Table.Open(); len(open) > 0 {
				return fmt.Errorf("ring %s has %d open epochs", r.Spec.GetName(), len(open))
			}
			held := r.Table.Held()
			for _, node := range nodes {
				fair := r.Table.Slots() * want / len(nodes)
				if got := held[node.Store]; got < fair || got > fair+1 {
					return fmt.Errorf("ring %s store %d holds %d slots, want %d or one more", r.Spec.GetName(), node.Store, got, fair)
				}
			}
		}
		return nil
	})
}

func freeAddress(t *testing.T) string {
	t.Helper()
	l := testkit.Listen(t)
	defer l.Close()
	return l.Addr().String()
}
