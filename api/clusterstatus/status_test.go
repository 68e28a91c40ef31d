package clusterstatus

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// statusOf returns the status for the inputs that most tests vary.
func statusOf(st *state.State, healths []*clusterpb.Health, leader string, stale error, plan state.Planner, now time.Time) Status {
	return Judge(StatusInputs{State: st, Healths: healths, Leader: leader, Stale: stale, Plan: plan, Now: now})
}

func TestTheStatusReportsAFailingBucket(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		well := healthyView(t)
		for name, c := range map[string]struct {
			spoil    func(*clusterpb.Report)
			healthy  bool
			problem  string
			warnings string
		}{
			"well":            {func(*clusterpb.Report) {}, true, "", ""},
			"fails a moment":  {func(r *clusterpb.Report) { r.HasBucket, r.BucketError, r.BucketFailingMs = true, "refused", 1000 }, true, "", "n1: bucket requests have been failing for 1s: refused"},
			"fails for long":  {func(r *clusterpb.Report) { r.HasBucket, r.BucketError, r.BucketFailingMs = true, "refused", 600_000 }, false, "n1: bucket requests have been failing for 10m0s: refused", ""},
			"others have one": {func(r *clusterpb.Report) { r.HasBucket = true }, true, "", "n2 has no bucket, unlike other nodes"},
		} {
			t.Log(name)
			h := proto.CloneOf(well.healths[0])
			c.spoil(h.GetReport())
			healths := []*clusterpb.Health{h}
			if strings.HasPrefix(c.warnings, "n2") {
				healths = append(healths, &clusterpb.Health{Report: &clusterpb.Report{Node: "n2"}})
			}
			o := statusOf(well.st, healths, "n1", nil, state.PlanSlots, time.Now())
			if o.Healthy != c.healthy || !strings.Contains(strings.Join(o.Problems, "\n"), c.problem) || !strings.Contains(strings.Join(o.Warnings, "\n"), c.warnings) {
				t.Errorf("healthy %v, problems %q, warnings %q", o.Healthy, o.Problems, o.Warnings)
			}
		}
	})
}

func TestTheStatusNamesDamagedBlocksAndClosedTenants(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newState(t, 1, 64)
		b.Apply(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Shards: new(int64(state.ShardsAll))}})
		h := &clusterpb.Health{Role: "leader", Report: &clusterpb.Report{
			Node: "n1", Ready: true, DamagedBlocksTotal: 1,
			DamagedBlocks: []*clusterpb.DamagedBlock{{Tenant: "a", Block: "01X", Cause: "index is empty", Folder: "/data/01X.damaged"}},
		}}
		o := statusOf(b.State(), []*clusterpb.Health{h}, "n1", nil, state.PlanSlots, time.Now())
		if !o.Healthy || !strings.Contains(strings.Join(o.Warnings, "\n"), "n1 has damaged blocks: 01X of tenant a (index is empty): the node skips them") {
			t.Errorf("healthy %v, problems %q, warnings %q", o.Healthy, o.Problems, o.Warnings)
		}
		health.ReportClosed(h.GetReport(), []string{"a"}, func(int) string { return "too many open files" })
		o = statusOf(b.State(), []*clusterpb.Health{h}, "n1", nil, state.PlanSlots, time.Now())
		if o.Healthy || !strings.Contains(strings.Join(o.Problems, "\n"), "tenant a: writes to 64 slots get 503, because n1 cannot open it: too many open files") {
			t.Errorf("healthy %v, problems %q", o.Healthy, o.Problems)
		}
	})
}

func TestEachAlarmHasACommand(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		well := healthyView(t)
		h := proto.CloneOf(well.healths[0])
		h.LastContactMs = 60_000
		o := statusOf(well.st, []*clusterpb.Health{h}, "n1", nil, state.PlanSlots, time.Now())
		if len(o.Alarms) != len(o.Problems)+len(o.Warnings) || len(o.Alarms) == 0 {
			t.Fatalf("%d alarms, %d problems, %d warnings", len(o.Alarms), len(o.Problems), len(o.Warnings))
		}
		var commands []string
		for _, a := range o.Alarms {
			for _, step := range a.Next {
				commands = append(commands, step.On+"$ "+step.Command)
			}
		}
		if got := strings.Join(commands, "\n"); !strings.Contains(got, "n1$ systemctl start muster\n$ muster cluster remove n1 --force") {
			t.Errorf("commands:\n%s", got)
		}
	})
}

// newLeader is a fake node that has just been elected and has had no contact with other members
// yet.
type newLeader struct {
	Node
	heard map[string]time.Time
}

func (l newLeader) LastHeard(name string) time.Time { return l.heard[name] }
func (l newLeader) Health() []*clusterpb.Health {
	return []*clusterpb.Health{
		{Report: &clusterpb.Report{Node: "n1"}, Role: "leader"},
		{Report: &clusterpb.Report{Node: "n2"}, Role: "voter", LastContactMs: -1},
		{Report: &clusterpb.Report{Node: "n3"}, Role: "voter", LastContactMs: -1},
		{Report: &clusterpb.Report{Node: "n4"}, Role: "voter", LastContactMs: -1},
	}
}

func TestANewLeaderSaysWhenADeadNodeWasHeard(t *testing.T) {
	now := time.Now()
	all := HealthsOf(newLeader{heard: map[string]time.Time{"n2": now.Add(-time.Hour), "n3": now.Add(-time.Second)}})
	if ms := all[1].GetLastContactMs(); all[1].GetRole() != "voter" || ms < 3_600_000 || ms > 3_660_000 {
		t.Errorf("n2 was heard %d ms ago, want an hour", ms)
	}
	if alive(all[2]) || all[2].GetLastContactMs() < 0 {
		t.Error("n3 does not answer this leader, and was heard a moment ago by the one before")
	}
	if all[0].GetLastContactMs() != 0 || all[3].GetLastContactMs() != -1 {
		t.Errorf("n1 %v, n4 %v", all[0], all[3])
	}
}
