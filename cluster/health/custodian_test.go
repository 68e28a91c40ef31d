package health

import (
	"math"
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
	largest string                          // the node with the most free disk
	lacks   map[ring.Store]map[uint32]int64 // by store and custodian
}

func newKeepers(t testing.TB, rf uint32, nodes ...string) *keepers {
	k := &keepers{history: newHistory(t), lacks: map[ring.Store]map[uint32]int64{}}
	k.do(initCommand(nodes[0], rf))
	k.do(&clusterpb.RaiseVersion{Version: state.NewestVersion})
	k.add(nodes[1:]...)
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
			r.KeptStores = append(r.KeptStores, &clusterpb.KeptStore{Store: st.GetNumber(), Custody: since, LacksBeforeMs: k.lacks[state.StoreOf(st.GetNumber())][own]})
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
	healths := k.healths(without)
	copies, slots := answeringCopies(k.state, healths, NotHeardFor(healths, ContactTimeout())), map[int]bool{}
	for _, r := range k.state.AllRings() {
		for _, m := range r.Table.Complete(ring.Period{Begin: 0, End: k.now}, k.state.Reach(), func(st ring.Store, p ring.Period) bool {
			return slices.ContainsFunc(copies.of[st], func(c Copy) bool {
				return c.LacksBefore == 0 || k.state.Reach()(ring.Period{End: c.LacksBefore}).End < p.Begin
			})
		}) {
			for _, slot := range m.Slots {
				slots[slot] = true
			}
		}
	}
	return len(slots)
}

// check wants every answer to be complete while any one node is down, and the failure tolerance
// to say so.
func (k *keepers) check(tolerated bool) {
	k.t.Helper()
	worst := 0
	for _, m := range k.state.Members() {
		worst = max(worst, k.unreadable(m.GetName()))
	}
	if n := FailureTolerance(k.state, k.healths()); (worst == 0) != tolerated || (n > 0) != tolerated {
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

func TestReadTolerance(t *testing.T) {
	for name, c := range map[string]struct {
		replicas []ring.Set
		need     int
		want     int
	}{
		"three nodes":                 {[]ring.Set{ring.SetOf(1), ring.SetOf(2), ring.SetOf(3)}, 2, 1},
		"one of them away":            {[]ring.Set{ring.SetOf(1), {}, ring.SetOf(3)}, 2, 0},
		"two of them away":            {[]ring.Set{ring.SetOf(1), {}, {}}, 2, -1},
		"two copies on one node":      {[]ring.Set{ring.SetOf(1), ring.SetOf(1), ring.SetOf(3)}, 2, 0},
		"one of them with a spare":    {[]ring.Set{ring.SetOf(1), ring.SetOf(1, 2), ring.SetOf(3)}, 2, 1},
		"two copies, one may lack":    {[]ring.Set{ring.SetOf(1), ring.SetOf(2)}, 2, 0},
		"five nodes":                  {[]ring.Set{ring.SetOf(1), ring.SetOf(2), ring.SetOf(3), ring.SetOf(4), ring.SetOf(5)}, 3, 2},
		"nothing was acknowledged":    {[]ring.Set{ring.SetOf(1)}, 0, math.MaxInt},
		"all copies on the same node": {[]ring.Set{ring.SetOf(4), ring.SetOf(4), ring.SetOf(4)}, 2, 0},
	} {
		if got := readTolerance(c.replicas, c.need); got != c.want {
			t.Errorf("%s: %d may fail, want %d", name, got, c.want)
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
	if text := ReadLimit(k.state, k.healths()); !strings.HasPrefix(text, "answers about samples until ") || !strings.HasSuffix(text, " need n7") {
		t.Errorf("no node may fail because %q", text)
	}
	if text := IncompleteHistory(k.state, k.healths()); text != "" {
		t.Error(text)
	}
	if text := IncompleteHistory(k.state, k.healths("n7")); !strings.Contains(text, "samples until") {
		t.Errorf("without n7: %q", text)
	}
	before := k.state
	k.do(&clusterpb.DrainMember{Name: "n7"})
	if f := ForecastOf(before, k.state, "n7", k.healths()); f.ToleranceAfter != 0 || len(f.Warnings) != 1 || !strings.Contains(f.Warnings[0], "while n7 is stopped answers about samples until") {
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
	if text := IncompleteHistory(k.state, k.healths()); text != "" {
		t.Errorf("with n1: %q", text)
	}
	if text := IncompleteHistory(k.state, k.healths("n1")); !strings.Contains(text, "are incomplete for some slots") {
		t.Errorf("without n1: %q", text)
	}
	if text := IncompleteHistory(k.state, k.healths("n1", "n2", "n3")); text != "" {
		t.Errorf("the status says already that present slots cannot be read, and then %q", text)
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

	// Two stores of three are lost. What cannot be read completely any more is no reason against a
	// restart, until it can be read again.
	k.lacks[state.StoreOf(lost)] = map[uint32]int64{own: k.now}
	k.replace("n2")
	k.spread(state.DefaultRing)
	if text := incompleteReads(k.state, k.healths(), NotHeardFor(k.healths(), ContactTimeout())); text != "" {
		t.Error(text)
	}
	k.lacks[state.StoreOf(lost)] = nil
	if text := incompleteReads(k.state, k.healths("n3"), NotHeardFor(k.healths("n3"), ContactTimeout())); !strings.Contains(text, "incomplete") {
		t.Errorf("without n3: %q", text)
	}
	k.do(&clusterpb.SetCustodians{Store: lost, Were: []uint32{own}}) // it was lost before
}

func TestALostStoreAwaitsItsRebuildIfTheOthersCanRestoreIt(t *testing.T) {
	for rf, want := range map[uint32][]string{3: {"n4"}, 2: nil} {
		k := newKeepers(t, rf, "n1", "n2", "n3", "n4")
		require.Empty(t, AwaitingRebuild(k.state, k.healths()))
		lost, keeper := k.state.Member("n4").GetStore(), k.state.Member("n1").GetStore()
		k.do(&clusterpb.RemoveMember{Name: "n4", Force: true})
		k.spread(state.DefaultRing)
		require.Equal(t, want, AwaitingRebuild(k.state, k.healths()), "without a custodian")
		k.do(&clusterpb.SetCustodians{Store: lost, Custodians: []uint32{keeper}})
		k.lacks[state.StoreOf(lost)] = map[uint32]int64{keeper: k.now}
		require.Equal(t, want, AwaitingRebuild(k.state, k.healths()), "while the custodian fetches")
		clear(k.lacks)
		require.Empty(t, AwaitingRebuild(k.state, k.healths()))
	}
}
