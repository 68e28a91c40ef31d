package health

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// history applies commands to a test state, advancing the revision and the clock as a leader would.
type history struct {
	t     testing.TB
	state *state.State
	rev   uint64
	now   int64
}

// A fixed point in time and common durations, in milliseconds.
const (
	testTime = int64(1_700_000_000_000)
	second   = int64(1000)
	minute   = 60 * second
	hour     = 60 * minute
)

// do applies a change and fails the test if the state refuses it.
func (h *history) do(change proto.Message) {
	h.t.Helper()
	h.rev++
	h.now += second
	cmd := statetest.Command(proto.CloneOf(change))
	cmd.TimeMs = h.now
	h.state.PlanPlacement(cmd)
	next, res := h.state.Apply(h.rev, cmd)
	if res.Refusal != nil {
		h.t.Fatalf("%T refused: %v", change, res.Refusal)
	}
	h.state = next
}

func moveOf(r *state.Ring, steps []ring.Step) *clusterpb.MoveSlots {
	return state.MoveCommand(r, steps).GetMoveSlots()
}

func newHistory(t testing.TB) *history {
	return &history{t: t, state: state.EmptyState(), rev: 10, now: testTime}
}

// newCluster returns a cluster with the active members n1 to n<nodes> and a ring whose 8 slots are
// spread over them.
func newCluster(t testing.TB, rf uint32, nodes int) *history {
	t.Helper()
	h := newHistory(t)
	h.do(initCommand("n1", rf))
	for i := 2; i <= nodes; i++ {
		h.join(fmt.Sprintf("n%d", i))
	}
	h.spread(state.DefaultRing)
	return h
}

// join adds a node with a new join token and activates it.
func (h *history) join(name string) {
	h.t.Helper()
	h.do(nodeToken("join-"+name, h.now+hour))
	h.do(joining(name, name+"/a", false))
	h.do(&clusterpb.ActivateMember{Name: name})
}

// spread moves a ring's slots until all are on their planned replicas, closing each epoch as soon
// as it ends.
func (h *history) spread(name string) {
	h.t.Helper()
	for range 100 {
		r := h.state.Ring(name)
		target := ring.Plan(r.Table, h.state.Eligible(r), r.RF())
		h.closeAll(r)
		r = h.state.Ring(name)
		steps := ring.NextSteps(r.Table, target, r.Quorum())
		if len(steps) == 0 {
			return
		}
		h.do(moveOf(r, steps))
	}
	h.t.Fatalf("ring %s does not come to rest", name)
}

func (h *history) closeAll(r *state.Ring) {
	h.t.Helper()
	c := &clusterpb.CloseEpochs{Ring: r.Spec.GetId()}
	for _, e := range r.Table.Open() {
		c.Epochs = append(c.Epochs, &clusterpb.EpochKey{Slot: uint32(e.Slot), To: e.To})
	}
	h.do(c)
}

func initCommand(node string, rf uint32) *clusterpb.InitCluster {
	add := joining(node, node+"/a", false)
	return &clusterpb.InitCluster{
		Name: "test", Id: strings.Repeat("0f", 16), CaCertificates: []byte("pem"),
		Member: add.GetMember(), StoreId: add.GetStoreId(), ReplicationFactor: rf, Slots: 8, ClusterVersion: state.NewestVersion,
	}
}

// joining returns the command that adds a node. The node's key hash and store ID are derived from
// the store argument.
func joining(name, store string, replace bool) *clusterpb.AddMember {
	id := sha256.Sum256([]byte(store))
	return &clusterpb.AddMember{
		Member:  &clusterpb.Member{Name: name, Address: name + ":19391", Zone: "z" + name[len(name)-1:], KeyHash: hashOf("key of " + store)},
		StoreId: id[:16], Replace: replace, TokenId: "join-" + name,
	}
}

func nodeToken(id string, expires int64) *clusterpb.CreateToken {
	return &clusterpb.CreateToken{Token: &clusterpb.Token{
		Id: id, Role: clusterpb.TokenRole_ROLE_NODE, Hash: hashOf("token " + id), ExpiresMs: expires,
	}}
}

func hashOf(s string) []byte {
	h := sha256.Sum256([]byte(s))
	return h[:]
}

// leave starts the removal of a node and moves its slots to the other nodes.
func (h *history) leave(name string) ring.Store {
	h.t.Helper()
	h.do(&clusterpb.BeginRemoval{Name: name})
	h.spread(state.DefaultRing)
	h.closeAll(h.state.Ring(state.DefaultRing))
	return state.StoreOf(h.state.Member(name).GetStore())
}

// replace gives a node a new, empty store and activates the node.
func (h *history) replace(name string) {
	h.t.Helper()
	h.do(nodeToken("again-"+name, h.now+hour))
	add := joining(name, name+"/b", true)
	add.TokenId = "again-" + name
	h.do(add)
	h.do(&clusterpb.ActivateMember{Name: name})
}

// leaderStep performs the leader's next action for the default ring, moving at most maxSlots slots.
// It returns a description of the action, or "" if there is nothing left to do.
func (h *history) leaderStep(maxSlots int) string {
	h.t.Helper()
	r := h.state.Ring(state.DefaultRing)
	if !h.state.IsMoving(r) {
		return ""
	}
	move, target := r.Spec.GetMove(), ring.Plan(r.Table, h.state.Eligible(r), r.RF())
	if state.SlotsOffTarget(r, target) == 0 {
		members, _ := state.PlanRevisions(h.state, r)
		h.do(&clusterpb.EndMove{Ring: r.Spec.GetId(), Asked: move.GetAsked(), Followed: members})
		return "end"
	}
	begin := h.state.DueMove(r)
	if !state.IsMoveRunning(move) {
		h.do(begin)
		return "begin"
	}
	h.closeAll(r)
	r = h.state.Ring(state.DefaultRing)
	steps := ring.NextSteps(r.Table, target, r.Quorum())
	h.do(moveOf(r, steps[:min(maxSlots, len(steps))]))
	return "move"
}

// leadToRest repeats leaderStep until the leader has nothing left to do.
func (h *history) leadToRest() {
	h.t.Helper()
	for range 100 {
		if h.leaderStep(2) == "" {
			return
		}
	}
	h.t.Fatal("the slots do not come to rest")
}
