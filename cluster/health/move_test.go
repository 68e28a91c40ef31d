package health

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

func TestProgressNamesObstacles(t *testing.T) {
	h := newCluster(t, 1, 3)
	h.leadToRest()
	h.join("n4")
	h.leaderStep(1)
	var healths []*clusterpb.Health
	for _, m := range h.state.Members() {
		healths = append(healths, &clusterpb.Health{Report: &clusterpb.Report{
			Node: m.GetName(), Announced: 1 << 40, Series: 80_000, StoreId: h.state.Store(state.StoreOf(m.GetStore())).GetId(),
		}})
	}
	progress := func() *Progress {
		t.Helper()
		return MoveProgress(h.state, h.state.Ring(state.DefaultRing), state.PlanSlots, healths, h.now+10*second)
	}
	// n1 to n3 each have 2 or 3 of the 8 slots. n4 receives two slots of up to 40,000 series each.
	p := progress()
	if len(p.Gains) != 1 || p.Gains[0].Node != "n4" || p.Gains[0].Slots != 2 || p.Gains[0].Series < 53_000 || p.Gains[0].Series > 80_000 {
		t.Errorf("gains %+v", p.Gains)
	}
	if p.Percent() != 0 || len(p.WaitsFor) > 0 || p.ETA < 2*time.Second || p.ETA > 4*time.Second {
		t.Errorf("progress %+v: %v", p, p)
	}
	h.leaderStep(1)
	if p = progress(); p.Percent() != 50 || len(p.WaitsFor) > 0 {
		t.Errorf("half way: %v", p)
	}
	// The node that receives the slots stops responding, which blocks the move.
	healths[3].LastContactMs = 60_000
	if p = progress(); p.ETA >= 0 || !strings.Contains(p.String(), "n4 has not responded for 1m0s and cannot receive slots") {
		t.Errorf("n4 is silent: %v", p)
	}
	set := state.DefaultSettings()
	set.Maintenance = true
	h.do(&clusterpb.PutSettings{Settings: set})
	if p = progress(); !strings.Contains(p.String(), "maintenance is on (turn it off with `muster settings set maintenance=false`)") {
		t.Errorf("in maintenance: %v", p)
	}
}

// TestProgressNamesASilentStore uses a write quorum of one, so all former replicas of a slot must
// confirm a change before the slot moves again.
func TestProgressNamesASilentStore(t *testing.T) {
	h := newHistory(t)
	first := initCommand("n1", 2)
	h.do(first)
	for _, n := range []string{"n2", "n3"} {
		h.join(n)
	}
	h.spread(state.DefaultRing)
	h.leadToRest()
	r := h.state.Ring(state.DefaultRing)
	if r.Quorum() != 1 {
		t.Fatalf("quorum %d", r.Quorum())
	}
	// Each slot needs two changes, because both of its replicas are replaced and only one may
	// change at a time.
	for _, n := range []string{"n4", "n5"} {
		h.join(n)
	}
	h.do(&clusterpb.PutRing{Name: state.DefaultRing, ReplicationFactor: 2, Nodes: []string{"n4", "n5"}})
	h.do(&clusterpb.RebalanceRing{Name: state.DefaultRing})
	r = h.state.Ring(state.DefaultRing)
	h.do(moveOf(r, ring.NextSteps(r.Table, ring.Plan(r.Table, h.state.Eligible(r), r.RF()), r.Quorum())))
	changed := h.rev
	var healths []*clusterpb.Health
	for _, m := range h.state.Members() {
		announced := changed
		if m.GetName() == "n2" {
			announced--
		}
		healths = append(healths, &clusterpb.Health{Report: &clusterpb.Report{
			Node: m.GetName(), Announced: announced, StoreId: h.state.Store(state.StoreOf(m.GetStore())).GetId(),
		}})
	}
	r = h.state.Ring(state.DefaultRing)
	if p := MoveProgress(h.state, r, state.PlanSlots, healths, h.now+second); len(p.WaitsFor) > 0 {
		t.Errorf("a moment is no delay: %v", p)
	}
	p := MoveProgress(h.state, r, state.PlanSlots, healths, h.now+10*second)
	if len(p.WaitsFor) != 1 || !strings.Contains(p.WaitsFor[0], "n2 has not confirmed the slot table of revision") {
		t.Errorf("held up by %q", p.WaitsFor)
	}
	if steps := ring.NextSteps(r.Table, ring.Plan(r.Table, h.state.Eligible(r), r.RF()), r.Quorum()); len(steps) > 0 {
		t.Errorf("%d slots move on though no epoch is closed", len(steps))
	}
}

// TestSeriesPerSlot checks that the estimate uses the slots that a store had when the move started.
// Series of slots that have moved away are still in the store's head, and would inflate the
// estimate for its remaining slots.
func TestSeriesPerSlot(t *testing.T) {
	h := newCluster(t, 1, 2)
	h.leadToRest()
	healths := []*clusterpb.Health{
		{Report: &clusterpb.Report{Node: "n1", Series: 4000}},
		{Report: &clusterpb.Report{Node: "n2", Series: 400}},
		{Report: &clusterpb.Report{Node: "n9", Series: 9000}},
	}
	before := SeriesPerSlot(h.state, healths)
	if before[1] != 1000 || before[2] != 100 || len(before) != 2 {
		t.Fatalf("%v", before)
	}
	h.join("n3")
	h.do(&clusterpb.BeginRemoval{Name: "n1"})
	for range 5 {
		h.leaderStep(1)
	}
	if n := h.state.Ring(state.DefaultRing).Table.Held()[1]; n > 2 {
		t.Fatalf("n1 holds %d slots", n)
	}
	if now := SeriesPerSlot(h.state, healths); now[1] != 1000 {
		t.Errorf("%v", now)
	}
	if c := SeriesInSlot(ring.SetOf(1, 2), before); c != 1000 {
		t.Errorf("a slot of both costs %v", c)
	}
	if c := SeriesInSlot(ring.SetOf(), before); c != 0 {
		t.Errorf("a slot of nobody costs %v", c)
	}
}

func TestProgressOfACancelledMove(t *testing.T) {
	h := newCluster(t, 2, 3)
	h.leadToRest()
	h.join("n4")
	for h.leaderStep(1) != "move" {
	}
	h.do(&clusterpb.RebalanceRing{Name: state.DefaultRing, Cancel: true})
	p := MoveProgress(h.state, h.state.Ring(state.DefaultRing), state.PlanSlots, nil, h.now)
	if !p.Cancelled || p.Moved != 1 || p.Left == 0 || !strings.Contains(p.String(), "cancelled at") {
		t.Errorf("progress %+v", p)
	}
}
