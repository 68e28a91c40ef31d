package leader

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// testFacts holds the Facts of a cluster led by n1, built without running any node. All members are
// voters and have just reported that they are caught up.
type testFacts struct {
	*Facts
	t testing.TB
}

func newTestFacts(t testing.TB, names ...string) testFacts {
	t.Helper()
	st := clustertest.InitialState(t)
	now := time.Now() // must not precede the cluster's creation, because the state's time never goes back
	f := testFacts{t: t, Facts: &Facts{
		now: now, timing: timing.Timing{}.WithDefaults(), node: "n1", process: 1, leads: true, st: st,
		lastSeen: func(string) time.Time { return time.Time{} },
	}}
	f.heard = roster.NewContacts(f.timing.Fresh).Copy()
	f.heard.Began = now.Add(-time.Hour)
	for _, name := range names {
		f.join(name)
		f.activate(name)
	}
	for _, m := range f.st.Members() {
		f.servers = append(f.servers, raft.Server{ID: raftdir.ServerIDOf(f.st, m), Address: raft.ServerAddress(m.GetName())})
		f.reports(m.GetName(), nil)
	}
	f.local = f.servers[0].ID
	return f
}

// apply applies a command to the control state.
func (f testFacts) apply(change *clusterpb.Command) {
	f.t.Helper()
	change.TimeMs = f.now.UnixMilli()
	next, res := f.st.Apply(f.st.Revision()+1, change)
	if res.Refusal != nil {
		f.t.Fatal(res.Refusal.GetMessage())
	}
	f.st = next
}

func (f testFacts) join(name string) {
	f.t.Helper()
	hash := sha256.Sum256([]byte(name))
	f.apply(clustertest.CreateToken("join-"+name, f.now.Add(time.Hour).UnixMilli()))
	f.apply(&clusterpb.Command{Change: &clusterpb.Command_AddMember{AddMember: &clusterpb.AddMember{
		Member: &clusterpb.Member{Name: name, Address: name + ":1", KeyHash: hash[:]}, StoreId: hash[:16], TokenId: "join-" + name,
	}}})
}

func (f testFacts) activate(name string) {
	f.t.Helper()
	f.apply(&clusterpb.Command{Change: &clusterpb.Command_ActivateMember{ActivateMember: &clusterpb.ActivateMember{
		Name: name, Incarnation: f.st.Member(name).GetIncarnation(),
	}}})
}

func (f testFacts) drain(name string, process uint64) {
	f.t.Helper()
	f.apply(&clusterpb.Command{Change: &clusterpb.Command_DrainMember{DrainMember: &clusterpb.DrainMember{Name: name, Process: process}}})
}

// reports records a heartbeat from a member. The adjust callback can modify the
// heartbeat's contents.
func (f testFacts) reports(name string, adjust func(*clusterpb.Report)) {
	m := f.st.Member(name)
	r := &clusterpb.Report{
		Node: name, Incarnation: m.GetIncarnation(), StoreId: f.st.Store(state.StoreOf(m.GetStore())).GetId(), ClockMs: f.now.UnixMilli(),
		Applied: f.st.Revision(), StateHash: f.st.Hash(), Process: 1, Guards: &clusterpb.Guards{RaftFreeBytes: 1 << 30},
		ClusterVersionMin: state.OldestVersion, ClusterVersionMax: state.NewestVersion,
	}
	if adjust != nil {
		adjust(r)
	}
	f.heard.Put(r, f.now, f.now)
}

// silent makes a member appear unresponsive by backdating its last contact by an hour.
func (f testFacts) silent(name string) {
	c := f.heard.ByNode[name]
	c.Heard = f.now.Add(-time.Hour)
	f.heard.ByNode[name] = c
}

func TestJoiningMembersAreActivatedWhenTheyFollow(t *testing.T) {
	f := newTestFacts(t, "n2")
	f.join("n3")
	check := func(what string, want ...string) {
		t.Helper()
		var got []string
		for _, m := range readyToActivate(f.Facts) {
			got = append(got, m.GetName())
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: %v are activated, want %v", what, got, want)
		}
	}
	check("n3 was not heard yet")
	f.reports("n3", func(r *clusterpb.Report) { r.Applied = f.st.Member("n3").GetVersion() - 1 })
	check("n3 has not applied its joining")
	f.reports("n3", func(r *clusterpb.Report) { r.StoreId = make([]byte, 16) })
	check("n3 reports another store")
	f.reports("n3", nil)
	check("n3 follows", "n3")
	f.silent("n3")
	check("n3 is silent")
}

func TestRaftsServersFollowTheMembers(t *testing.T) {
	f := newTestFacts(t, "n2")
	check := func(what, wantGone, wantMissing string) {
		t.Helper()
		gone, missing := nextServer(f.Facts)
		if raftdir.NodeName(gone.ID) != wantGone || raftdir.NodeName(missing.ID) != wantMissing {
			t.Errorf("%s: remove %q, add %q; want %q, %q", what, gone.ID, missing.ID, wantGone, wantMissing)
		}
	}
	check("all members are servers", "", "")
	f.join("n3")
	check("a member is no server", "", "n3")
	f.servers = append(f.servers, raft.Server{ID: "n3/of-another-store", Address: "n3"})
	check("its former server goes first", "n3", "")
	f.servers, f.local = []raft.Server{{ID: "n1/of-another-store"}}, "n1/of-another-store"
	check("the leader does not remove itself", "", "n1")
}

func TestADrainEndsWithItsProcess(t *testing.T) {
	f := newTestFacts(t, "n2", "n3")
	f.drain("n2", 1)
	member := func() *clusterpb.Member { return f.st.Member("n2") }
	if drainIsOver(f.Facts, member()) {
		t.Error("the drain is over while its process reports")
	}
	f.reports("n2", func(r *clusterpb.Report) { r.Process = 2 })
	if !drainIsOver(f.Facts, member()) || drainIsOver(f.Facts, f.st.Member("n3")) {
		t.Error("a drain is over when another process of its node reports")
	}
	f.silent("n2")
	if drainIsOver(f.Facts, member()) {
		t.Error("the drain of a silent node is over")
	}
	f.node = "n2"
	if !isLeaving(f.Facts) {
		t.Error("a leader that drains does not leave")
	}
	f.process = 2
	if isLeaving(f.Facts) {
		t.Error("a leader leaves because its former process drained")
	}
}

func TestTheCommonVersionIsWhatAllMembersSupport(t *testing.T) {
	const newest = state.NewestVersion + 1
	f := newTestFacts(t, "n2")
	if v := CommonVersion(f.Facts, newest); v != state.NewestVersion {
		t.Errorf("version %d, want %d", v, state.NewestVersion)
	}
	for _, m := range f.st.Members() {
		f.reports(m.GetName(), func(r *clusterpb.Report) { r.ClusterVersionMax = newest + 1 })
	}
	if v := CommonVersion(f.Facts, newest); v != newest {
		t.Errorf("version %d, want %d: the leader supports no newer one", v, newest)
	}
	f.silent("n2")
	if v := CommonVersion(f.Facts, newest); v != 0 {
		t.Errorf("version %d while a member is silent, want 0", v)
	}
}

func TestWhoMayLeadNext(t *testing.T) {
	for _, c := range []struct {
		what    string
		change  func(testFacts)
		want    successorWanted
		next    string
		problem string
	}{
		{"the one that has applied the most", func(f testFacts) {
			f.reports("n2", func(r *clusterpb.Report) { r.Applied--; r.StateHash = 0 })
		}, successorWanted{}, "n3", ""},
		{"the named one", func(f testFacts) {
			f.reports("n2", func(r *clusterpb.Report) { r.Applied--; r.StateHash = 0 })
		}, successorWanted{to: "n2"}, "n2", ""},
		{"a stranger", nil, successorWanted{to: "n9"}, "", "is not a member"},
		{"one without a vote", func(f testFacts) { f.servers[1].Suffrage = raft.Nonvoter }, successorWanted{to: "n2"}, "", "is not a voter"},
		{"a silent one", func(f testFacts) { f.silent("n2") }, successorWanted{to: "n2"}, "", "has not responded in the last"},
		{"nobody is heard", func(f testFacts) { f.silent("n2"); f.silent("n3") }, successorWanted{}, "", "no other eligible voter has responded"},
		{"one with room", func(f testFacts) {
			f.reports("n2", func(r *clusterpb.Report) { r.Guards.RaftFreeBytes = 0 })
		}, successorWanted{minFreeBytes: consensus.TightBytes}, "n3", ""},
		{"one that is too old for the log", func(f testFacts) {
			f.reports("n2", func(r *clusterpb.Report) { r.Guards.Halted = "entry 9" })
		}, successorWanted{to: "n2"}, "", "has stopped applying the log"},
		{"one without its state", func(f testFacts) {
			f.reports("n2", func(r *clusterpb.Report) { r.Guards.Healing = "it differs" })
		}, successorWanted{to: "n2"}, "", "is refetching its control state"},
		{"one whose state is wrong", func(f testFacts) {
			f.reports("n2", func(r *clusterpb.Report) { r.StateHash++ })
		}, successorWanted{to: "n2"}, "", "differs from the majority"},
		{"one that Raft does not reach, because its data directory went back in time", func(f testFacts) {
			f.reports("n2", func(r *clusterpb.Report) { r.Guards.WentBack = "it went back in time" })
		}, successorWanted{to: "n2"}, "", "went back in time"},
		{"one with a wrong clock", func(f testFacts) {
			f.reports("n2", func(r *clusterpb.Report) { r.ClockMs += 2 * roster.MaxClockOffset.Milliseconds() })
		}, successorWanted{to: "n2"}, "", "off the median"},
		{"a draining one, if need be", func(f testFacts) { f.drain("n2", 1); f.silent("n3") }, successorWanted{}, "n2", ""},
		{"no draining one", func(f testFacts) { f.drain("n2", 1); f.silent("n3") }, successorWanted{staying: true}, "", "no other eligible voter"},
	} {
		t.Run(c.what, func(t *testing.T) {
			f := newTestFacts(t, "n2", "n3")
			if c.change != nil {
				c.change(f)
			}
			server, err := successor(f.Facts, c.want, nil)
			if got := raftdir.NodeName(server.ID); got != c.next || (err == nil) != (c.problem == "") || err != nil && !strings.Contains(err.Error(), c.problem) {
				t.Errorf("%q, %v; want %q, %q", got, err, c.next, c.problem)
			}
		})
	}
	f := newTestFacts(t, "n2", "n3")
	failed := &failedTransfer{"n2", f.now.Add(-transferBackoff / 2)}
	if server, err := successor(f.Facts, successorWanted{}, failed); err != nil || raftdir.NodeName(server.ID) != "n3" {
		t.Errorf("after a transfer to n2 failed: %s, %v; want n3", server.ID, err)
	}
	failed.at = f.now.Add(-transferBackoff)
	if _, err := successor(f.Facts, successorWanted{to: "n2"}, failed); err != nil {
		t.Errorf("some time after a failure: %v", err)
	}
}

func TestADivergedVoterLosesItsVoteIfTheOthersSuffice(t *testing.T) {
	f := newTestFacts(t, "n2", "n3")
	if _, ok, err := divergedVoter(f.Facts, f.divergence()); ok || err != nil {
		t.Errorf("all are equal: %t, %v", ok, err)
	}
	f.reports("n3", func(r *clusterpb.Report) { r.StateHash++ })
	if s, ok, err := divergedVoter(f.Facts, f.divergence()); !ok || err != nil || raftdir.NodeName(s.ID) != "n3" {
		t.Errorf("n3 differs: %s, %t, %v", s.ID, ok, err)
	}
	found := f.divergence()
	f.silent("n2")
	if _, ok, err := divergedVoter(f.Facts, found); ok || err == nil {
		t.Errorf("n1 would be alone: %t, %v; want an error", ok, err)
	}
}

func TestWhatTheLeaderRefuses(t *testing.T) {
	remove := func(f *Facts, force bool) *clusterpb.Refusal {
		return refuseRemove(f, &clusterpb.RemoveMember{Name: "n2", Force: force})
	}
	drain := func(f *Facts) *clusterpb.Refusal { return refuseDrain(f, &clusterpb.DrainMember{Name: "n2"}) }
	removal := func(f *Facts, bucket bool) *clusterpb.Refusal {
		return refuseRemoval(f, &clusterpb.BeginRemoval{Name: "n2", BucketIsEnough: bucket})
	}
	live := newTestFacts(t, "n2").Facts
	down := newTestFacts(t, "n2")
	down.silent("n2")
	early := newTestFacts(t, "n2")
	early.silent("n2")
	early.heard.Began = early.now
	for i, c := range []struct {
		got  *clusterpb.Refusal
		want string
	}{
		{remove(live, false), "completes automatically"},
		{remove(live, true), "is running: stop it"},
		{remove(down.Facts, true), ""},
		{remove(early.Facts, true), "was just elected"},
		{drain(down.Facts), "no process to drain"},
		{drain(early.Facts), "was just elected"},
		{removal(live, true), "has no bucket"},
		{removal(down.Facts, false), "cannot hand over its data"},
		{removal(early.Facts, false), "was just elected"},
	} {
		if got := c.got.GetMessage(); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("case %d: %q, want %q", i, got, c.want)
		}
	}
	c := &clusterpb.DrainMember{Name: "n2"}
	refuseDrain(live, c)
	if c.GetProcess() != 1 {
		t.Errorf("the command names process %d, want the one that reports", c.GetProcess())
	}
}

func TestNothingExpiresBeforeAllMembersHaveAppliedIt(t *testing.T) {
	f := newTestFacts(t, "n2")
	through := func() uint64 { return expireCommand(f.Facts, f.now.UnixMilli()).GetExpire().GetTombstonesThrough() }
	if got := through(); got != f.st.Revision() {
		t.Errorf("through %d, want %d", got, f.st.Revision())
	}
	f.reports("n2", func(r *clusterpb.Report) { r.Applied = 5 })
	if got := through(); got != 5 {
		t.Errorf("through %d, want 5: n2 is behind", got)
	}
	f.join("n3")
	if got := through(); got != 0 {
		t.Errorf("through %d, want 0: n3 was not heard", got)
	}
}

func TestEpochsStayWhileTheBucketLacksTheirSamples(t *testing.T) {
	f := newTestFacts(t, "n2")
	before := func() int64 { return expireCommand(f.Facts, f.now.UnixMilli()).GetExpire().GetEpochsBeforeMs() }
	want := before() - 3*state.Day
	f.reports("n2", func(r *clusterpb.Report) { r.UnshippedExpiryMs = f.now.UnixMilli() - 3*state.Day })
	if got := before(); got != want {
		t.Errorf("epochs before %d expire, want %d", got, want)
	}
}

// A running slot move is restarted only if the reason for moving slots changes. Nodes that join during
// a rebalance that an operator requested become part of that rebalance.
func TestAMoveBeginsForANewReason(t *testing.T) {
	f := newTestFacts(t)
	ring := func() *state.Ring { return f.st.Ring(state.DefaultRing) }
	if begin := moveToStart(f.st, ring()); begin != nil && begin.GetCause() != clusterpb.MoveCause_MOVE_REPAIR {
		t.Errorf("a node by itself moves: %v", begin)
	}
	f.join("n2")
	f.activate("n2")
	begin := moveToStart(f.st, ring())
	if begin.GetCause() != clusterpb.MoveCause_MOVE_JOIN || fmt.Sprint(begin.GetNodes()) != "[n2]" {
		t.Fatalf("n2 has joined: %v", begin)
	}
	f.apply(&clusterpb.Command{Change: &clusterpb.Command_BeginMove{BeginMove: begin}})
	if again := moveToStart(f.st, ring()); again != nil {
		t.Errorf("the same move begins again: %v", again)
	}
	f.join("n3")
	f.activate("n3")
	if next := moveToStart(f.st, ring()); fmt.Sprint(next.GetNodes()) != "[n2 n3]" {
		t.Errorf("n3 has joined, too: %v", next)
	}
	f.apply(&clusterpb.Command{Change: &clusterpb.Command_BeginMove{BeginMove: &clusterpb.BeginMove{Ring: ring().Spec.GetId(), Cause: clusterpb.MoveCause_MOVE_REBALANCE}}})
	if next := moveToStart(f.st, ring()); next != nil {
		t.Errorf("a join takes an operator's move over: %v", next)
	}
}

func TestAMemberKeepsAVoteThatTheClusterNeeds(t *testing.T) {
	for _, c := range []struct{ members, silent, resets, want string }{
		{"n2 n3", "", "n2", ""},
		{"n2 n3", "", "n1", ""},
		{"n2 n3", "n3", "n2", "first start n3, or let"},
		{"n2 n3", "n3", "n1", "first start n3, or let"},
		{"n2 n3", "n3", "n3", ""},
		{"n2", "", "n2", "at most one other node is a voter"},
		{"", "", "n1", "at most one other node is a voter"},
		{"n2 n3 n4 n5", "n4 n5", "n2", "first start n4, n5, or let"},
		{"n2 n3 n4 n5", "n5", "n2", ""},
		{"n2", "", "n3", ""}, // n3 is not a voter, so it may reset its state
	} {
		f := newTestFacts(t, strings.Fields(c.members)...)
		for name := range strings.FieldsSeq(c.silent) {
			f.silent(name)
		}
		if got := refuseReset(f.Facts, c.resets); (got == nil) != (c.want == "") || !strings.Contains(got.GetMessage(), c.want) {
			t.Errorf("%+v: %v", c, got)
		}
	}
	f := newTestFacts(t, "n2", "n3")
	f.reports("n3", func(r *clusterpb.Report) { r.Guards.WentBack = "it went back in time" })
	if refuseReset(f.Facts, "n2") == nil {
		t.Error("n2 gives up its vote while that of n3 does not count")
	}
}
