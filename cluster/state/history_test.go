package state

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// history applies commands to a state in a test, with the revision and the clock of a
// leader. It checks after every command that the old state has not changed and that the
// new one is consistent.
type history struct {
	t     testing.TB
	state *State
	rev   uint64
	now   int64
	// expect is the object version that the next command requires, or nil for any
	// version.
	expect *int64
}

const testTime = int64(1_700_000_000_000)

func newHistory(t testing.TB) *history {
	return &history{t: t, state: EmptyState(), rev: 10, now: testTime}
}

// newCluster is a cluster with a ring of 8 slots and the active members n1 to n<nodes>,
// whose slots are spread over them.
func newCluster(t testing.TB, rf uint32, nodes int) *history {
	t.Helper()
	h := newHistory(t)
	h.do(initCommand("n1", rf))
	for i := 2; i <= nodes; i++ {
		h.join(fmt.Sprintf("n%d", i))
	}
	h.spread(DefaultRing)
	return h
}

func (h *history) apply(change proto.Message) Result {
	h.t.Helper()
	cmd := command(proto.CloneOf(change))
	h.state.PlanPlacement(cmd)
	cmd.ExpectedVersion, h.expect = h.expect, nil
	return h.send(cmd)
}

func (h *history) send(cmd *clusterpb.Command) Result {
	h.t.Helper()
	h.rev++
	h.now += 1000
	cmd.TimeMs = h.now
	old, before := h.state, encoded(h.t, h.state)
	next, res := old.Apply(h.rev, cmd)
	if !bytes.Equal(before, encoded(h.t, old)) {
		h.t.Fatalf("%v changed the state that it was applied to", cmd)
	}
	if next.Revision() != h.rev {
		h.t.Fatalf("revision %d after applying at %d", next.Revision(), h.rev)
	}
	checkSound(h.t, next)
	h.state = next
	return res
}

// fill applies n changes that must be accepted. It checks only the final state, because each check
// takes time proportional to the state's size.
func (h *history) fill(n int, change func(i int) proto.Message) {
	h.t.Helper()
	for i := range n - 1 {
		h.rev++
		cmd := command(change(i))
		cmd.TimeMs = h.now
		next, res := h.state.Apply(h.rev, cmd)
		if res.Refusal != nil {
			h.t.Fatalf("change %d refused: %v", i, res.Refusal)
		}
		h.state = next
	}
	h.do(change(n - 1))
}

// do applies a change and fails the test if it is refused.
func (h *history) do(change proto.Message) Result {
	h.t.Helper()
	res := h.apply(change)
	if res.Refusal != nil {
		h.t.Fatalf("%T refused: %v", change, res.Refusal)
	}
	return res
}

// refused applies a change and asserts that it is refused with the given kind and field
// and has no effect.
func (h *history) refused(kind clusterpb.Refusal_Kind, field string, change proto.Message) *clusterpb.Refusal {
	h.t.Helper()
	before := objects(h.state)
	res := h.apply(change)
	if res.Refusal.GetKind() != kind || res.Refusal.GetField() != field {
		h.t.Fatalf("%v: answered %v, want %v for field %q", change, res.Refusal, kind, field)
	}
	if res.Refusal.GetMessage() == "" {
		h.t.Fatalf("%v: refused without a word", change)
	}
	if after := objects(h.state); after != before {
		h.t.Fatalf("%v: refused, but it changed\n%s\ninto\n%s", change, before, after)
	}
	return res.Refusal
}

func (h *history) version(v int64) *history {
	h.expect = &v
	return h
}

// join adds a node with a token of its own and activates it.
func (h *history) join(name string) {
	h.t.Helper()
	h.do(nodeToken("join-"+name, h.now+hour))
	h.do(joining(name, name+"/a", false))
	h.do(&clusterpb.ActivateMember{Name: name})
}

// spread moves the ring's slots until all are on their planned replicas, and closes each
// epoch as soon as it ends.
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

func (h *history) closeAll(r *Ring) {
	h.t.Helper()
	c := &clusterpb.CloseEpochs{Ring: r.Spec.GetId()}
	for _, e := range r.Table.Open() {
		c.Epochs = append(c.Epochs, &clusterpb.EpochKey{Slot: uint32(e.Slot), To: e.To})
	}
	h.do(c)
}

func moveOf(r *Ring, steps []ring.Step) *clusterpb.MoveSlots {
	m := &clusterpb.MoveSlots{Ring: r.Spec.GetId()}
	for _, s := range steps {
		step := &clusterpb.SlotStep{Slot: uint32(s.Slot), Quorum: uint32(s.Quorum), Base: s.Base}
		for k := range s.Replicas.Len() {
			step.Replicas = append(step.Replicas, uint32(s.Replicas.At(k)))
		}
		m.Steps = append(m.Steps, step)
	}
	return m
}

func initCommand(node string, rf uint32) *clusterpb.InitCluster {
	add := joining(node, node+"/a", false)
	return &clusterpb.InitCluster{
		Name: "test", Id: strings.Repeat("0f", 16), CaCertificates: []byte("pem"),
		Member: add.GetMember(), StoreId: add.GetStoreId(), ReplicationFactor: rf, Slots: 8,
	}
}

// joining returns the command that adds a node. The node's key hash and store ID are
// derived from the store argument.
func joining(name, store string, replace bool) *clusterpb.AddMember {
	id := sha256.Sum256([]byte(store))
	return &clusterpb.AddMember{
		Member:  &clusterpb.Member{Name: name, Address: name + ":19391", Zone: "z" + name[len(name)-1:], KeyHash: hashOf("key of " + store)},
		StoreId: id[:storeIDLen], Replace: replace, TokenId: "join-" + name,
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

// command wraps a change: it sets the field of the command that has the change's type.
func command(change proto.Message) *clusterpb.Command {
	cmd := &clusterpb.Command{Actor: "alice", Source: "test"}
	kinds := cmd.ProtoReflect().Descriptor().Oneofs().ByName("change").Fields()
	for i := range kinds.Len() {
		if kinds.Get(i).Message() == change.ProtoReflect().Descriptor() {
			cmd.ProtoReflect().Set(kinds.Get(i), protoreflect.ValueOfMessage(change.ProtoReflect()))
			return cmd
		}
	}
	panic(fmt.Sprintf("%T is no change", change))
}

func encoded(t testing.TB, s *State) []byte {
	t.Helper()
	var b bytes.Buffer
	n, err := s.WriteTo(&b)
	if err != nil || n != int64(b.Len()) {
		t.Fatalf("wrote %d bytes of %d: %v", b.Len(), n, err)
	}
	return b.Bytes()
}

// objects formats the state with a line for each object, omitting the recorded request
// results and the revision.
func objects(s *State) string {
	var out strings.Builder
	s.records(func(r *clusterpb.Record) {
		if r.GetRequest() == nil {
			out.WriteString(dump(r))
		}
	})
	return out.String()
}

// dump shows a record as a line of JSON. protojson varies its spaces on purpose, and
// compacting removes them.
func dump(r *clusterpb.Record) string {
	b, err := protojson.Marshal(r)
	if err != nil {
		return err.Error() + "\n"
	}
	var out bytes.Buffer
	if err := json.Compact(&out, b); err != nil {
		return err.Error() + "\n"
	}
	return out.String() + "\n"
}

// checkSound checks that the state's derived data is consistent with its objects.
func checkSound(t testing.TB, s *State) {
	t.Helper()
	var sum uint64
	s.records(func(r *clusterpb.Record) {
		if _, err := proto.Marshal(r); err != nil {
			t.Fatalf("a record that cannot be shown: %v", err)
		}
		sum += recordSum(r)
	})
	if sum != s.objectsHash {
		t.Fatalf("the sum was kept as %x, the objects have %x", s.objectsHash, sum)
	}
	for _, m := range s.Members() {
		out := m.GetState() == clusterpb.MemberState_DRAINING || m.GetState() == clusterpb.MemberState_REMOVING
		if d := m.GetDeparture(); (d != nil) != out || out && (d.GetRevision() == 0 || d.GetRevision() > m.GetVersion()) {
			t.Fatalf("%s is %v, and its departure %v", m.GetName(), m.GetState(), d)
		}
		if st := s.Store(StoreOf(m.GetStore())); st.GetLost() != 0 || st.GetEmptied() != 0 && m.GetState() != clusterpb.MemberState_REMOVING {
			t.Fatalf("%s, %v, has store %v", m.GetName(), m.GetState(), st)
		}
	}
	for _, st := range s.Stores() {
		if d := s.StoreUse(StoreOf(st.GetNumber())); st.GetEmptied() != 0 && d.Slots+d.Open > 0 {
			t.Fatalf("store %d is emptied and holds something: %+v", st.GetNumber(), d)
		}
		if len(st.GetCustody()) != len(st.GetCustodians()) {
			t.Fatalf("custodians without a revision: %v", st)
		}
		for _, c := range st.GetCustodians() {
			if c == st.GetNumber() || s.Store(StoreOf(c)) == nil || s.Lost(StoreOf(c)) {
				t.Fatalf("store %d is kept by store %d: %v", st.GetNumber(), c, s.Store(StoreOf(c)))
			}
		}
	}
	checkRulesSound(t, s)
	tokens := 0
	s.WalkTenants("", func(tn *clusterpb.Tenant) bool {
		for _, tok := range tn.GetTokens() {
			tokens++
			if s.TenantByToken(tok.GetHash()) != tn {
				t.Fatalf("token %s does not lead to tenant %s", tok.GetId(), tn.GetId())
			}
		}
		if want := ringID(s.RouteOf(tn.GetId())); tn.GetRoute().GetRing() != want {
			t.Fatalf("tenant %s is routed to ring %d, claimed by %d", tn.GetId(), tn.GetRoute().GetRing(), want)
		}
		for _, r := range append(tn.GetPastRoutes(), tn.GetRoute()) {
			if r.GetRing() != 0 && s.RingByID(r.GetRing()) == nil {
				t.Fatalf("tenant %s went by ring %d, which is forgotten", tn.GetId(), r.GetRing())
			}
		}
		if w := s.TenantConfig(tn).window(); w > s.WidestWindow() {
			t.Fatalf("tenant %s has a window of %d, the widest is said to be %d", tn.GetId(), w, s.WidestWindow())
		}
		return true
	})
	s.WalkTombstones(func(ts *clusterpb.Tombstone) bool {
		tokens += len(ts.GetTokenHashes())
		return true
	})
	if tokens != s.tenantHashes.Len() {
		t.Fatalf("%d tenant tokens, %d of them indexed", tokens, s.tenantHashes.Len())
	}
	for _, tok := range s.Tokens() {
		if s.TokenByHash(tok.GetHash()) != tok {
			t.Fatalf("token %s is not found by its hash", tok.GetId())
		}
	}
	if s.tokens.Len() != s.tokenHashes.Len() || s.requests.Len() != s.answered.Len() {
		t.Fatal("an index has other entries than what it indexes")
	}
	for _, m := range s.Members() {
		if s.Lost(StoreOf(m.GetStore())) || s.Holder(StoreOf(m.GetStore())) != m {
			t.Fatalf("member %s has store %d, which is lost or another's", m.GetName(), m.GetStore())
		}
	}
	for _, r := range s.AllRings() {
		for i := range r.Table.Slots() {
			for _, st := range r.Table.At(i).Replicas.Append(nil) {
				if s.Store(st) == nil {
					t.Fatalf("ring %s slot %d is on store %d, which is unknown", r.Spec.GetName(), i, st)
				}
			}
		}
	}
}

// recordSum returns the hash of the object in a snapshot record. The protobuf field number under which
// the record holds the object is hashed as the object's kind.
func recordSum(r *clusterpb.Record) uint64 {
	if r.GetRing() != nil {
		ring, err := ringOf(proto.CloneOf(r.GetRing()))
		if err != nil {
			return 0
		}
		return ring.hash
	}
	m := r.ProtoReflect()
	field := m.WhichOneof(m.Descriptor().Oneofs().ByName("of"))
	type encodable interface {
		SizeVT() int
		MarshalToSizedBufferVT([]byte) (int, error)
	}
	return objectHash(kind(field.Number()), m.Get(field).Message().Interface().(encodable))
}
