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

// custodianCluster is a test cluster whose nodes report their copying watermarks and the copies
// that they keep of departed stores.
type custodianCluster struct {
	*history
	copied uint64                          // copy assignments up to this revision have finished
	lacks  map[ring.Store]map[uint32]int64 // lacks[departed store][member that keeps a copy of it] is the time before which that copy is incomplete
}

func newKeepers(t testing.TB, rf uint32, nodes ...string) *custodianCluster {
	k := &custodianCluster{history: newHistory(t), lacks: map[ring.Store]map[uint32]int64{}}
	k.do(initCommand(nodes[0], rf))
	k.add(nodes[1:]...)
	k.do(&clusterpb.PutTenant{Id: "acme", Spec: &clusterpb.TenantSpec{RetentionMs: new(int64)}})
	return k
}

// add joins the nodes to the cluster one by one, an hour apart.
func (k *custodianCluster) add(nodes ...string) {
	k.t.Helper()
	for _, name := range nodes {
		k.join(name)
		k.spread(state.DefaultRing)
		k.now += hour
	}
}

func (k *custodianCluster) healths(silent ...string) []*clusterpb.Health {
	out := healthsOf(k.state, silent...)
	for _, h := range out {
		r := h.GetReport()
		own := k.state.Member(r.GetNode()).GetStore()
		r.ClusterVersionMax = state.NewestVersion
		for _, revision := range k.assignments(state.StoreOf(own)) {
			if revision <= k.copied {
				r.Watermarks = append(r.Watermarks, &clusterpb.Watermark{Revision: revision})
			}
		}
		for _, st := range k.state.StoresKeptBy(state.StoreOf(own)) {
			since, _ := k.state.Custody(state.StoreOf(st.GetNumber()), state.StoreOf(own))
			kept := &clusterpb.KeptStore{Store: st.GetNumber(), Custody: since}
			if end := k.lacks[state.StoreOf(st.GetNumber())][own]; end != 0 {
				kept.Gaps = []*clusterpb.Gap{{Ring: anyRing, EndMs: end}}
			}
			r.KeptStores = append(r.KeptStores, kept)
		}
	}
	return out
}

// copyEpochs assigns all pending epochs to stores and marks them as finished.
func (k *custodianCluster) copyEpochs() {
	k.assign()
	k.copied = k.rev
}

// remove removes several nodes from the cluster concurrently.
func (k *custodianCluster) remove(nodes ...string) {
	k.t.Helper()
	for _, name := range nodes {
		k.do(&clusterpb.EmptyStore{Store: uint32(k.leave(name))})
		k.now += hour
	}
	needed := func(name string) []string {
		return StillNeeded(k.state, state.StoreOf(k.state.Member(name).GetStore()), k.healths(), k.now)
	}
	require.Contains(k.t, needed(nodes[0]), "ring default has epochs without a copy target")
	k.assign()
	require.Contains(k.t, strings.Join(needed(nodes[0]), ", "), "has not finished copying")
	k.copyEpochs()
	for _, name := range nodes {
		require.Empty(k.t, needed(name))
		k.do(&clusterpb.RemoveMember{Name: name})
	}
}

// unreadable counts the slots that cannot be read completely, for some time range, while
// the named node is down: no target's copy is finished and no read quorum responds.
func (k *custodianCluster) unreadable(without string) int {
	slots := map[int]bool{}
	up := func(st ring.Store) bool { m := k.state.Holder(st); return m != nil && m.GetName() != without }
	for _, r := range k.state.AllRings() {
		for _, m := range r.Table.Complete(ring.Period{Begin: 0, End: k.now}, k.state.Reach(), func(st ring.Store, _ ring.Period) bool {
			return up(st) || slices.ContainsFunc(k.state.Store(st).GetCustodians(), func(c uint32) bool { return up(state.StoreOf(c)) && k.lacks[st][c] == 0 })
		}) {
			if slices.ContainsFunc(m.Span.Targets, func(t ring.Target) bool { return up(t.Store) && t.Revision <= k.copied }) {
				continue
			}
			for _, slot := range m.Slots {
				slots[slot] = true
			}
		}
	}
	return len(slots)
}

// found returns the joined messages of all replication problems of one kind.
func (k *custodianCluster) found(kind FindingKind, healths []*clusterpb.Health) string {
	var texts []string
	for _, f := range CoverageOf(k.state, healths, k.now).Of(kind) {
		texts = append(texts, f.String())
	}
	return strings.Join(texts, "; ")
}

// check asserts whether all query results stay complete while any single node is down, and that
// FailureTolerance agrees.
func (k *custodianCluster) check(tolerated bool) {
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
	for name, replace := range map[string]func(k *custodianCluster){
		"all join first":   func(k *custodianCluster) { k.add("n4", "n5", "n6"); k.remove("n1"); k.remove("n2"); k.remove("n3") },
		"in another order": func(k *custodianCluster) { k.add("n4", "n5", "n6"); k.remove("n3"); k.remove("n1"); k.remove("n2") },
		"one after the other": func(k *custodianCluster) {
			k.add("n4")
			k.remove("n1")
			k.add("n5")
			k.remove("n2")
			k.add("n6")
			k.remove("n3")
		},
		"two at the same time": func(k *custodianCluster) { k.add("n4", "n5", "n6"); k.remove("n1", "n2"); k.remove("n3") },
		"two rounds": func(k *custodianCluster) {
			k.add("n4", "n5", "n6")
			k.remove("n1")
			k.remove("n2")
			k.remove("n3")
			k.add("n7", "n8", "n9")
			k.remove("n4")
			k.remove("n5")
			k.remove("n6")
		},
		"the cluster shrinks": func(k *custodianCluster) { k.add("n4", "n5"); k.now += 30 * state.Day; k.remove("n4"); k.remove("n5") },
		"five nodes by five new": func(k *custodianCluster) {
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
			k.now += 10 * state.Day
			replace(k)
			k.check(true)
			require.Empty(t, CoverageOf(k.state, k.healths(), k.now).Findings)
		})
	}
}

// TestCopiesOnOneNodeAreNoTolerance starts from a state that older releases could produce, in which
// one node keeps all copies of the old samples, and checks that the cluster recovers its failure
// tolerance.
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
	require.Contains(t, k.found(Repairing, k.healths()), "the samples of tenant acme")
	require.NotEmpty(t, StillNeeded(k.state, 1, k.healths(), k.now))
	k.copyEpochs()
	for n := range uint32(3) {
		require.Empty(t, StillNeeded(k.state, state.StoreOf(n+1), k.healths(), k.now))
		k.do(&clusterpb.SetCustodians{Store: n + 1, Were: []uint32{n4}})
	}
	k.check(true)
	require.Empty(t, CoverageOf(k.state, k.healths(), k.now).Findings)
}

// TestTheSurvivorsOfThreeNodesFetchTheDifference force-removes one of three nodes. A sample may
// have been stored only on the removed node and one survivor.
func TestTheSurvivorsOfThreeNodesFetchTheDifference(t *testing.T) {
	k := newKeepers(t, 3, "n1", "n2", "n3")
	k.do(&clusterpb.RemoveMember{Name: "n3", Force: true})
	k.spread(state.DefaultRing)
	require.Zero(t, CoverageOf(k.state, k.healths(), k.now).tolerance)
	k.copyEpochs()
	require.Equal(t, 1, CoverageOf(k.state, k.healths(), k.now).tolerance)
	require.Contains(t, k.found(Short, k.healths()), "the lost data directory of n3")

	k.now += state.Day // during the simulated day, the ring has fewer nodes than its replication factor
	k.add("n4")
	require.NotEmpty(t, k.found(Repairing, k.healths()))
	k.copyEpochs()
	require.Empty(t, CoverageOf(k.state, k.healths(), k.now).Findings)
	for s := range k.state.Ring(state.DefaultRing).Table.Spans() {
		require.True(t, s.Holds(4) || s.Written.End < testTime+3*hour, "%+v", s)
	}
}

// TestTheBucketReplacesACopy removes a node with --bucket-is-enough.
func TestTheBucketReplacesACopy(t *testing.T) {
	k := newKeepers(t, 3, "n1", "n2", "n3", "n4")
	n := k.leave("n4")
	k.do(&clusterpb.BeginRemoval{Name: "n4", BucketIsEnough: true})
	k.do(&clusterpb.EmptyStore{Store: uint32(n), InBucket: true})
	require.False(t, k.assign())
	require.Equal(t, StageLeaving, RemovalProgress(k.state, "n4", k.healths(), k.now).Stage)
	k.do(&clusterpb.RemoveMember{Name: "n4"})
	require.False(t, k.assign())
	require.Contains(t, k.found(Short, k.healths()), "in the bucket only")
}

func TestTwoCopiesTolerateNoFailureForReads(t *testing.T) {
	k := newKeepers(t, 2, "n1", "n2", "n3")
	k.check(false)
}

// TestReadsCountForDrainsAndTheStatus stops the node that holds all copies of the old samples.
// Writes continue without that node, but reads do not.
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
	if text := ReadLimit(k.state, k.healths(), k.now); !strings.HasPrefix(text, "queries for samples up to ") || !strings.HasSuffix(text, " need n7") {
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
	if f := ForecastOf(before, k.state, "n7", k.healths(), k.now); f.ToleranceAfter != 0 || len(f.Warnings) != 1 || !strings.Contains(f.Warnings[0], "while n7 is stopped, query results for samples up to") {
		t.Errorf("the forecast of the drain: %+v", f)
	}
}

// TestAnswersThatNeedAStoppedNodeAreNamed loses n4 while n1 is stopped. Other nodes take over n4's
// slots, but queries for slots that both nodes held need n1. The slots' former epochs stay open,
// because n1 has not confirmed the new slot table.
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
	if text := k.found(Unavailable, k.healths("n1")); !strings.Contains(text, "fail with 503 until these nodes respond: n1") {
		t.Errorf("without n1: %q", text)
	}
	if text := k.found(Unavailable, k.healths("n1", "n2", "n3")); !strings.HasSuffix(text, "until now fail with 503 until these nodes respond: n1, n2, n3") {
		t.Errorf("without three nodes: %q", text)
	}
}

// TestALostStoreCountsOnceItIsRebuilt gives n3 an empty disk. Until n3's data is rebuilt, queries
// for the older samples tolerate no failure.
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

	// Two of three stores are lost. The samples count as lost, not as unavailable, until one of the
	// stores is rebuilt.
	k.lacks[state.StoreOf(lost)] = map[uint32]int64{own: k.now}
	k.replace("n2")
	k.spread(state.DefaultRing)
	require.Empty(t, k.found(Unavailable, k.healths()))
	require.Contains(t, k.found(Lost, k.healths()), "without the lost data directory of n2, the lost data directory of n3")
	k.lacks[state.StoreOf(lost)] = nil
	require.Empty(t, k.found(Lost, k.healths()))
	require.Contains(t, k.found(Unavailable, k.healths("n3")), "fail with 503")
	k.do(&clusterpb.SetCustodians{Store: lost, Were: []uint32{own}}) // the replaced store was already marked as lost
}

func TestALostStoreAwaitsItsBackfillIfTheOthersCanRestoreIt(t *testing.T) {
	for rf, want := range map[uint32]FindingKind{3: Repairing, 2: Lost} {
		k := newKeepers(t, rf, "n1", "n2", "n3", "n4")
		require.Empty(t, k.found(want, k.healths()))
		k.do(&clusterpb.RemoveMember{Name: "n4", Force: true})
		k.spread(state.DefaultRing)
		require.Contains(t, k.found(want, k.healths()), "the lost data directory of n4", "without a target")
		require.True(t, k.assign())
		require.Contains(t, k.found(want, k.healths()), "the lost data directory of n4", "while the target fetches")
		k.copyEpochs()
		require.Empty(t, k.found(want, k.healths()))
	}
}
