package health

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// healing returns a cluster, and a health report for each of its nodes.
func healing(t *testing.T, nodes int) (*history, []*clusterpb.Health) {
	h := newCluster(t, 3, nodes)
	var healths []*clusterpb.Health
	for _, m := range h.state.Members() {
		healths = append(healths, &clusterpb.Health{Role: state.RoleNonVoter, Report: &clusterpb.Report{Node: m.GetName(), Applied: 1 << 40}})
	}
	healths[0].Role = state.RoleLeader
	return h, healths
}

// missed builds a member's report that the named node has missed the given number of
// minutes of writes.
func (h *history) missed(node string, minutes int64) []*clusterpb.MissedStore {
	return []*clusterpb.MissedStore{{Store: h.state.Store(state.StoreOf(h.state.Member(node).GetStore())).GetId(), Minutes: minutes}}
}

func TestRepairsAreToldInOneLine(t *testing.T) {
	for want, spoil := range map[string]func(h *history, all []*clusterpb.Health){
		"": func(*history, []*clusterpb.Health) {},
		"n3 is missing 14 minutes of samples, 35% compared, about 20s left": func(_ *history, all []*clusterpb.Health) {
			all[2].Report.Repair = &clusterpb.Repair{SinceMs: testTime, Minutes: 14, DoneMinutes: 5, LeftMs: 20_100}
		},
		"n3 is missing 1 minute of samples, 0% compared; waiting: n2 does not answer": func(_ *history, all []*clusterpb.Health) {
			all[2].Report.Repair = &clusterpb.Repair{SinceMs: testTime, Minutes: 1, HeldUpBy: "n2 does not answer"}
		},
		"n3 is copying 10 days of samples, 25% done, about 1h0m0s left": func(_ *history, all []*clusterpb.Health) {
			all[2].Report.Repair = &clusterpb.Repair{Backfill: true, SinceMs: testTime, Minutes: 14400, DoneMinutes: 3600, LeftMs: 3600_000}
		},
		"n3 is missing 2 days of samples, 99% compared": func(_ *history, all []*clusterpb.Health) {
			all[2].Report.Repair = &clusterpb.Repair{SinceMs: testTime, Minutes: 3000, DoneMinutes: 3000}
		},
		"n3 is missing 3 hours of samples; repair starts when it returns": func(h *history, all []*clusterpb.Health) {
			all[0].Report.MissedStores, all[1].Report.MissedStores = h.missed("n3", 180), h.missed("n3", 179)
			all[2].LastContactMs = 60_000
		},
		"n3 is missing 2 minutes of samples; repair starts soon": func(h *history, all []*clusterpb.Health) {
			all[0].Report.MissedStores = h.missed("n3", 2)
		},
	} {
		h, all := healing(t, 3)
		spoil(h, all)
		var texts []string
		for _, r := range StoreRepairs(h.state, all) {
			texts = append(texts, r.String())
		}
		if got := strings.Join(texts, "\n"); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// TestRepairsOfOthersDelayADeparture checks that drains and removals wait for repairs on other
// nodes, because the departing node may hold one of the last two copies.
func TestRepairsOfOthersDelayADeparture(t *testing.T) {
	h, all := healing(t, 4)
	h.do(&clusterpb.DrainMember{Name: "n2"})
	h.do(&clusterpb.BeginRemoval{Name: "n4"})
	h.spread(state.DefaultRing)
	h.do(&clusterpb.EmptyStore{Store: 4, InBucket: true})
	waits := func() (drain, removal int) {
		return len(DrainProgress(h.state, "n2", all, h.now).WaitsFor), len(RemovalProgress(h.state, "n4", all, h.now).WaitsFor)
	}
	expect := func(what string, want int) {
		t.Helper()
		if drain, removal := waits(); drain != want || removal != want {
			t.Errorf("%s: the drain waits for %d nodes, the removal for %d", what, drain, removal)
		}
	}
	expect("nobody lacks samples", 0)
	all[0].Report.Repair = &clusterpb.Repair{SinceMs: h.now, Minutes: 14}
	expect("n1 does", 1)
	all[0].LastContactMs = 60_000
	if d := DrainProgress(h.state, "n2", all, h.now); len(d.WaitsFor) != 1 || !strings.Contains(d.WaitsFor[0], "that a write needs") {
		t.Errorf("n1 is away: the drain must wait for the write quorum, and not for the repair: %q", d.WaitsFor)
	}
	if _, removal := waits(); removal != 0 {
		t.Errorf("n1 is away, and may be for long: the removal waits for %d nodes", removal)
	}
	all[0].LastContactMs = 0
	h.now += departureDelay.Milliseconds()
	expect("n1 takes too long", 0)
	if d := DrainProgress(h.state, "n2", all, h.now); len(d.Repairs) != 1 {
		t.Errorf("the drain does not say that n1 lacks samples: %+v", d)
	}
	h.do(&clusterpb.DrainMember{Name: "n2", Undo: true})
	h.do(&clusterpb.DrainMember{Name: "n1"})
	if d := DrainProgress(h.state, "n1", all, h.now); slices.ContainsFunc(d.WaitsFor, func(w string) bool { return strings.Contains(w, "is missing") }) {
		t.Errorf("n1 waits for itself: %+v", d)
	}
}
