package health

import (
	"strings"
	"testing"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// healthsOf returns a health report for each member. All members except those named in silent have
// just contacted the leader.
func healthsOf(st *state.State, silent ...string) []*clusterpb.Health {
	var out []*clusterpb.Health
	for i, m := range st.Members() {
		h := &clusterpb.Health{Role: state.RoleVoter, LastContactMs: 100, Report: &clusterpb.Report{Node: m.GetName()}}
		if i == 0 {
			h.Role = state.RoleLeader
		}
		for _, name := range silent {
			if name == m.GetName() {
				h.LastContactMs = ContactTimeout().Milliseconds() + 1
			}
		}
		out = append(out, h)
	}
	return out
}

func TestAvailabilityOfSlots(t *testing.T) {
	st := newCluster(t, 3, 3).state
	r := st.Ring(state.DefaultRing)
	names := []string{st.Members()[0].GetName(), st.Members()[1].GetName(), st.Members()[2].GetName()}
	for silent, want := range []struct {
		unwritable, unreadable, tolerance int
		text                              string
	}{
		{0, 0, 1, "writes still succeed"},
		{0, 0, 0, "writes still succeed"},
		{r.Table.Slots(), r.Table.Slots(), 0, "all writes fail with 503"},
	} {
		healths := healthsOf(st, names[3-silent:]...)
		got := AvailabilityOf(st, r, healths)
		if got.Unwritable != want.unwritable || got.Unreadable != want.unreadable {
			t.Errorf("%d silent: %+v", silent, got)
		}
		if text := DescribeWrites(st, NotHeardFor(healths, ContactTimeout())); text != want.text {
			t.Errorf("%d silent: %s", silent, text)
		}
		if n := FailureTolerance(st, healths, testTime+hour); n != want.tolerance {
			t.Errorf("%d silent: %d more may fail, want %d", silent, n, want.tolerance)
		}
	}
}

func TestForecastOfADrain(t *testing.T) {
	h := newCluster(t, 3, 3)
	before, name := h.state, h.state.Members()[2].GetName()
	after, res := before.Apply(before.Revision()+1, &clusterpb.Command{TimeMs: 1e12, Change: &clusterpb.Command_DrainMember{DrainMember: &clusterpb.DrainMember{Name: name}}})
	if res.Refusal != nil {
		t.Fatal(res.Refusal)
	}
	healths := healthsOf(before)
	f := ForecastOf(before, after, name, healths, h.now)
	if f.ToleranceBefore != FailureTolerance(before, healths, h.now) || f.ToleranceAfter != FailureTolerance(after, healths, h.now) || f.ToleranceBefore != 1 || f.ToleranceAfter != 0 {
		t.Errorf("forecast %d and %d, status %d and %d; want 1 and 0", f.ToleranceBefore, f.ToleranceAfter, FailureTolerance(before, healths, h.now), FailureTolerance(after, healths, h.now))
	}
	m := after.Member(name)
	if IsStoppedAfterDrain(after, m, healths) {
		t.Error("a node that drains and runs is called drained")
	}
	if healths = healthsOf(before, name); !IsStoppedAfterDrain(after, m, healths) || IsStoppedAfterDrain(before, before.Member(name), healths) {
		t.Error("a node is drained when it was drained and is not heard, and only then")
	}
}

// TestFullDisksCountAsUnavailable checks that a node with a full disk serves reads and votes, but
// counts as down for writes.
func TestFullDisksCountAsUnavailable(t *testing.T) {
	st := newCluster(t, 3, 3).state
	r, members := st.Ring(state.DefaultRing), st.Members()
	for full, want := range []struct{ unwritable, tolerance int }{{0, 1}, {0, 0}, {r.Table.Slots(), 0}, {r.Table.Slots(), 0}} {
		healths := healthsOf(st)
		for i := range full {
			healths[i].Report.RefusesSamples, healths[i].Report.StorageTrouble = true, "refuses samples: its disk is full"
		}
		if got := AvailabilityOf(st, r, healths); got.Unwritable != want.unwritable || got.Unreadable != 0 {
			t.Errorf("%d full: %+v", full, got)
		}
		if n := FailureTolerance(st, healths, testTime+hour); n != want.tolerance {
			t.Errorf("%d full: %d more may fail, want %d", full, n, want.tolerance)
		}
		last := members[2]
		refusal := st.CheckDrain(last, AbsentOrDraining(healths).OrElse(RefusingSamples(healths)))
		if (full > 0) != (refusal != nil) || full > 0 && !strings.Contains(refusal.GetMessage(), members[0].GetName()+" refuses samples: its disk is full") {
			t.Errorf("%d full: a drain of %s: %v", full, last.GetName(), refusal)
		}
	}
}

// Writes of a tenant that two of three nodes cannot open fail with 503, although all nodes are
// running.
func TestATenantThatTooFewNodesCanOpenIsNamed(t *testing.T) {
	h := newCluster(t, 3, 3)
	h.do(&clusterpb.PutTenant{Id: "a"})
	healths := healthsOf(h.state)
	for closed, want := range []int{0, 0, 1, 1} {
		if closed > 0 {
			ReportClosed(healths[closed-1].GetReport(), []string{"a", "gone"}, func(int) string { return "input/output error" })
		}
		got := ClosedTenants(h.state, healths)
		if len(got) != want || want > 0 && (got[0].Tenant != "a" || got[0].Slots == 0 || len(got[0].Nodes) != closed || got[0].Cause != "input/output error") {
			t.Errorf("%d nodes cannot open it: %+v", closed, got)
		}
	}
}

func TestSlotTolerance(t *testing.T) {
	h := newCluster(t, 3, 3)
	for dead, want := range []int{1, 0, -1, -2} {
		absent := func(m *clusterpb.Member) string {
			if int(m.GetStore()) <= dead {
				return "is dead"
			}
			return ""
		}
		if got := slotTolerance(h.state, absent); got != want {
			t.Errorf("with %d dead: %d more may fail, want %d", dead, got, want)
		}
	}
}
