package health

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// keepers is a cluster whose nodes choose custodians as api/custody does, and report what they
// keep.
type keepers struct {
	*history
	rebuilding bool
	largest    string                          // the node with the most free disk
	lacks      map[ring.Store]map[uint32]int64 // by store and custodian
}

func newKeepers(t testing.TB, rf uint32, nodes ...string) *keepers {
	k := &keepers{history: newHistory(t), lacks: map[ring.Store]map[uint32]int64{}}
	k.do(initCommand(nodes[0], rf))
	k.do(&clusterpb.RaiseVersion{Version: state.NewestVersion})
	k.add(nodes[1:]...)
	k.do(&clusterpb.PutTenant{Id: "acme", Spec: &clusterpb.TenantSpec{RetentionMs: new(int64)}})
	return k
}

// add lets nodes join, one after the other, an hour apart.
func (k *keepers) add(nodes ...string) {
	k.t.Helper()
	for _, name := range nodes {
		k.join(name)
		k.spread(state.DefaultRing)
		k.now += hour
	}
}

func (k *keepers) healths(silent ...string) []*clusterpb.Health {
	out := healthsOf(k.state, silent...)
	for _, h := range out {
		r := h.GetReport()
		own := k.state.Member(r.GetNode()).GetStore()
		r.ClusterVersionMax, r.DiskFreeBytes = state.NewestVersion, 1<<30
		if r.GetNode() == k.largest {
			r.DiskFreeBytes = 1 << 40
		}
		for _, st := range k.state.StoresKeptBy(state.StoreOf(own)) {
			since, _ := k.state.Custody(state.StoreOf(st.GetNumber()), state.StoreOf(own))
			r.KeptStores = append(r.KeptStores, &clusterpb.KeptStore{Store: st.GetNumber(), Custody: since, LacksBeforeMs: k.lacks[state.StoreOf(st.GetNumber())][own], Rebuilding: k.rebuilding})
		}
	}
	return out
}

// rooms are the nodes that stay and are no custodian of the store.
func (k *keepers) rooms(of ring.Store) (out []Room) {
	for _, h := range k.healths() {
		m := k.state.Member(h.GetReport().GetNode())
		if _, keeps := k.state.Custody(of, state.StoreOf(m.GetStore())); m.GetState() == clusterpb.MemberState_ACTIVE && !keeps {
			out = append(out, Room{m, h.GetReport().GetDiskFreeBytes()})
		}
	}
	return out
}

// entrust names a custodian for a store instead of another one (0: none), and a spare if needed.
func (k *keepers) entrust(of ring.Store, instead uint32) {
	k.t.Helper()
	name := func() uint32 {
		next, were := CopiesOf(k.state, k.healths()).BestCustodian(of, k.rooms(of)), k.state.Store(of).GetCustodians()
		if next == nil {
			return 0
		}
		k.do(&clusterpb.SetCustodians{Store: uint32(of), Were: were, Custodians: append(slices.Clone(were), next.GetStore())})
		return next.GetStore()
	}
	if name() == 0 {
		return
	}
	if were := k.state.Store(of).GetCustodians(); instead != 0 {
		k.do(&clusterpb.SetCustodians{Store: uint32(of), Were: were, Custodians: slices.DeleteFunc(slices.Clone(were), func(c uint32) bool { return c == instead })})
	}
	copies := CopiesOf(k.state, k.healths())
	if from, exposed := copies.Exposed(of, copies.of[of]); exposed {
		if c := name(); c != 0 {
			k.lacks[of] = map[uint32]int64{c: from}
		}
	}
}

// remove removes nodes at the same time.
func (k *keepers) remove(nodes ...string) {
	k.t.Helper()
	for _, name := range nodes {
		k.leave(name)
		k.now += hour
	}
	for _, name := range nodes {
		n := k.state.Member(name).GetStore()
		k.entrust(state.StoreOf(n), 0)
		for _, kept := range k.state.StoresKeptBy(state.StoreOf(n)) {
			k.entrust(state.StoreOf(kept.GetNumber()), n)
		}
		k.do(&clusterpb.EmptyStore{Store: n})
	}
	for _, name := range nodes {
		k.do(&clusterpb.RemoveMember{Name: name})
	}
}

// unreadable counts the slots about which no complete answer can be given while a node is down,
// at some time, by the rule of the queries.
func (k *keepers) unreadable(without string) int {
	slots := map[int]bool{}
	for _, r := range k.state.AllRings() {
		for _, m := range r.Table.Complete(ring.Period{Begin: 0, End: k.now}, k.state.Reach(), func(st ring.Store, p ring.Period) bool {
			if m := k.state.Holder(st); m != nil && m.GetName() != without {
				return true
			}
			return slices.ContainsFunc(Answering(k.state, st, k.healths()), func(c Copy) bool {
				return k.state.Holder(c.Node).GetName() != without && (c.LacksBefore == 0 || k.state.Reach()(ring.Period{End: c.LacksBefore}).End < p.Begin)
			})
		}) {
			for _, slot := range m.Slots {
				slots[slot] = true
			}
		}
	}
	return len(slots)
}

// found returns the text of the findings of a kind.
func (k *keepers) found(kind FindingKind, healths []*clusterpb.Health) string {
	var texts []string
	for _, f := range CoverageOf(k.state, healths, k.now).Of(kind) {
		texts = append(texts, f.String())
	}
	return strings.Join(texts, "; ")
}

// check wants every answer to be complete while any one node is down, and the failure tolerance
// to say so.
func (k *keepers) check(tolerated bool) {
	k.t.Helper()
	worst := 0
	for _, m := range k.state.Members() {
		worst = max(worst, k.unreadable(m.GetName()))
	}
	if n := FailureTolerance(k.state, k.healths(), k.now); (worst == 0) != tolerated || (n > 0) != tolerated {
		k.t.Errorf("%d of 8 slots cannot be read completely without some node, and %d nodes may fail", worst, n)
	}
}

func TestAnyNodeMayFailAfterMachinesWereReplaced(t *testing.T) {
	for name, replace := range map[string]func(k *keepers){
		"all join first":   func(k *keepers) { k.add("n4", "n5", "n6"); k.remove("n1"); k.remove("n2"); k.remove("n3") },
		"in another order": func(k *keepers) { k.add("n4", "n5", "n6"); k.remove("n3"); k.remove("n1"); k.remove("n2") },
		"one after the other": func(k *keepers) {
			k.add("n4")
			k.remove("n1")
			k.add("n5")
			k.remove("n2")
			k.add("n6")
			k.remove("n3")
		},
		"two at the same time": func(k *keepers) { k.add("n4", "n5", "n6"); k.remove("n1", "n2"); k.remove("n3") },
		"two rounds": func(k *keepers) {
			k.add("n4", "n5", "n6")
			k.remove("n1")
			k.remove("n2")
			k.remove("n3")
			k.add("n7", "n8", "n9")
			k.remove("n4")
			k.remove("n5")
			k.remove("n6")
		},
		"the cluster shrinks": func(k *keepers) { k.add("n4", "n5"); k.now += 30 * state.Day; k.remove("n4"); k.remove("n5") },
		"five nodes by five new": func(k *keepers) {
			k.add("n4", "n5")
			k.now += 10 * state.Day
			k.add("m1", "m2", "m3", "m4", "m5")
			k.remove("n5")
			k.remove("n2")
			k.remove("n4")
			k.remove("n1")
			k.remove("n3")
		},
	} {
		t.Run(name, func(t *testing.T) {
			k := newKeepers(t, 3, "n1", "n2", "n3")
			k.largest = "n4"
			k.now += 10 * state.Day
			replace(k)
			k.check(true)
		})
	}
}

// TestCopiesOnOneNodeAreNoTolerance brings a cluster into the state that older releases made,
// and lets it get out of it.
func TestCopiesOnOneNodeAreNoTolerance(t *testing.T) {
	k := newKeepers(t, 3, "n1", "n2", "n3")
	k.now += 10 * state.Day
	k.add("n4", "n5", "n6")
	n4 := k.state.Member("n4").GetStore()
	for _, name := range []string{"n1", "n2", "n3"} {
		n := k.leave(name)
		k.do(&clusterpb.SetCustodians{Store: uint32(n), Custodians: []uint32{n4}})
		k.do(&clusterpb.EmptyStore{Store: uint32(n)})
		k.do(&clusterpb.RemoveMember{Name: name})
	}
	k.check(false)
	moves := 0
	for again := true; again; {
		again = false
		for _, kept := range k.state.Stores() {
			of, copies := state.StoreOf(kept.GetNumber()), CopiesOf(k.state, k.healths())
			for _, c := range copies.of[of] {
				if c.Custody == 0 || len(copies.of[of]) > 1 || copies.Better(of, c, k.rooms(of)) == nil {
					continue
				}
				k.entrust(of, uint32(c.Node))
				if moves++; moves > 3 {
					t.Fatal("stores move to and fro")
				}
				again = true
			}
		}
	}
	if moves != 2 || len(k.state.StoresKeptBy(state.StoreOf(n4))) == 0 {
		t.Errorf("%d moves, n4 keeps %d stores", moves, len(k.state.StoresKeptBy(state.StoreOf(n4))))
	}
	for _, kept := range k.state.Stores()[:3] {
		of, copies := state.StoreOf(kept.GetNumber()), CopiesOf(k.state, k.healths())
		if _, exposed := copies.Exposed(of, copies.of[of]); exposed {
			k.entrust(of, 0)
		}
	}
	k.check(true)
}

// TestWhatACustodianShouldNotHave compares custodians of n1's store. n2 and n3 have its slots,
// n4 has joined later.
func TestWhatACustodianShouldNotHave(t *testing.T) {
	k := newKeepers(t, 3, "n1", "n2", "n3")
	k.now += 10 * state.Day
	k.add("n4", "m2")
	of := k.leave("n1")
	copies := CopiesOf(k.state, k.healths())
	overlap := func(node string) int {
		return copies.Overlap(of, state.StoreOf(k.state.Member(node).GetStore()), Unnamed)
	}
	if n2, m2, n4 := overlap("n2"), overlap("m2"), overlap("n4"); n2 < 900 || m2 < 100 || m2 > 200 || n4 > 50 {
		t.Errorf("n2, which has the same slots: %d; m2 in its zone: %d; n4: %d", n2, m2, n4)
	}
	for _, c := range []struct {
		rooms string
		best  string
	}{{"n2 n3 m2 n4", "n4"}, {"n2 n3 m2", "m2"}, {"n2 n3", "n2"}, {"", ""}} {
		var rooms []Room
		for _, name := range strings.Fields(c.rooms) {
			rooms = append(rooms, Room{Member: k.state.Member(name)})
		}
		if got := copies.BestCustodian(of, rooms).GetName(); got != c.best {
			t.Errorf("of %q the best is %q, want %q", c.rooms, got, c.best)
		}
	}
}

func TestTwoCopiesTolerateNoFailureForReads(t *testing.T) {
	k := newKeepers(t, 2, "n1", "n2", "n3")
	k.check(false)
	if _, exposed := CopiesOf(k.state, k.healths()).Exposed(1, []Copy{{Node: 2}}); exposed {
		t.Error("a spare copy is wanted where no answer ever survived a failure")
	}
}

// TestReadsCountForDrainsAndTheStatus stops the node that has all copies of the history. Writes go
// on without it.
func TestReadsCountForDrainsAndTheStatus(t *testing.T) {
	k := newKeepers(t, 3, "n1", "n2", "n3")
	k.now += 10 * state.Day
	k.add("n4", "n5", "n6", "n7")
	for _, name := range []string{"n1", "n2", "n3"} {
		n := k.leave(name)
		k.do(&clusterpb.SetCustodians{Store: uint32(n), Custodians: []uint32{k.state.Member("n7").GetStore()}})
		k.do(&clusterpb.EmptyStore{Store: uint32(n)})
		k.do(&clusterpb.RemoveMember{Name: name})
	}
	k.now += 10 * state.Day
	if text := ReadLimit(k.state, k.healths(), k.now); !strings.HasPrefix(text, "answers about samples until ") || !strings.HasSuffix(text, " need n7") {
		t.Errorf("no node may fail because %q", text)
	}
	if text := k.found(Unavailable, k.healths()); text != "" {
		t.Error(text)
	}
	if text := k.found(Unavailable, k.healths("n7")); !strings.Contains(text, "tenant acme from 2023-11-14T") || !strings.Contains(text, " until 2023-11-2") {
		t.Errorf("without n7: %q", text)
	}
	before := k.state
	k.do(&clusterpb.DrainMember{Name: "n7"})
	if f := ForecastOf(before, k.state, "n7", k.healths(), k.now); f.ToleranceAfter != 0 || len(f.Warnings) != 1 || !strings.Contains(f.Warnings[0], "while n7 is stopped answers about samples until") {
		t.Errorf("the forecast of the drain: %+v", f)
	}
}

// TestAnswersThatNeedAStoppedNodeAreNamed loses n4 while n1 is stopped. Other nodes take the slots of
// n4, but only n1 completes the answers about what both held. The slots' former epochs are open, since
// n1 has not confirmed the new table.
func TestAnswersThatNeedAStoppedNodeAreNamed(t *testing.T) {
	k := newKeepers(t, 3, "n1", "n2", "n3", "n4", "n5")
	k.do(&clusterpb.RemoveMember{Name: "n4", Force: true})
	r := k.state.Ring(state.DefaultRing)
	k.do(moveOf(r, ring.NextSteps(r.Table, ring.Plan(r.Table, k.state.Eligible(r), r.RF()), r.Quorum())))
	if got := AvailabilityOf(k.state, k.state.Ring(state.DefaultRing), k.healths("n1")); got.Unreadable > 0 || got.Unwritable > 0 {
		t.Fatalf("the present holders do not suffice: %+v", got)
	}
	if text := k.found(Unavailable, k.healths()); text != "" {
		t.Errorf("with n1: %q", text)
	}
	if text := k.found(Unavailable, k.healths("n1")); !strings.Contains(text, "get 503 until these answer: n1") {
		t.Errorf("without n1: %q", text)
	}
	if text := k.found(Unavailable, k.healths("n1", "n2", "n3")); !strings.HasSuffix(text, "until now get 503 until these answer: n1, n2, n3") {
		t.Errorf("without three nodes: %q", text)
	}
}

// TestALostStoreCountsOnceItIsRebuilt gives n3 an empty disk. As long as what it had is not back, its
// history tolerates no failure.
func TestALostStoreCountsOnceItIsRebuilt(t *testing.T) {
	k := newKeepers(t, 3, "n1", "n2", "n3")
	k.now += 10 * state.Day
	k.check(true)
	lost := k.state.Member("n3").GetStore()
	k.replace("n3")
	k.spread(state.DefaultRing)
	own := k.state.Member("n3").GetStore()
	k.check(false)
	k.do(&clusterpb.SetCustodians{Store: lost, Custodians: []uint32{own}})
	k.lacks[state.StoreOf(lost)] = map[uint32]int64{own: k.now}
	k.check(false)
	k.lacks[state.StoreOf(lost)] = nil
	k.check(true)
	if !k.state.Lost(state.StoreOf(lost)) {
		t.Error("writes would wait for it")
	}

	// Two stores of three are lost. No node that returns helps, until one of them is rebuilt.
	k.lacks[state.StoreOf(lost)] = map[uint32]int64{own: k.now}
	k.replace("n2")
	k.spread(state.DefaultRing)
	require.Empty(t, k.found(Unavailable, k.healths()))
	require.Contains(t, k.found(Lost, k.healths()), "without the lost data directory of n2, the lost data directory of n3")
	k.lacks[state.StoreOf(lost)] = nil
	require.Empty(t, k.found(Lost, k.healths()))
	require.Contains(t, k.found(Unavailable, k.healths("n3")), "get 503")
	k.do(&clusterpb.SetCustodians{Store: lost, Were: []uint32{own}}) // it was lost before
}

func TestALostStoreAwaitsItsRebuildIfTheOthersCanRestoreIt(t *testing.T) {
	for rf, want := range map[uint32]FindingKind{3: Repairing, 2: Lost} {
		k := newKeepers(t, rf, "n1", "n2", "n3", "n4")
		require.Empty(t, k.found(want, k.healths()))
		lost, keeper := k.state.Member("n4").GetStore(), k.state.Member("n1").GetStore()
		k.do(&clusterpb.RemoveMember{Name: "n4", Force: true})
		k.spread(state.DefaultRing)
		require.Contains(t, k.found(want, k.healths()), "the lost data directory of n4", "without a custodian")
		k.do(&clusterpb.SetCustodians{Store: lost, Custodians: []uint32{keeper}})
		k.lacks[state.StoreOf(lost)], k.rebuilding = map[uint32]int64{keeper: k.now}, true
		require.Contains(t, k.found(want, k.healths()), "the lost data directory of n4", "while the custodian fetches")
		clear(k.lacks)
		require.Empty(t, k.found(want, k.healths()))
	}
}
