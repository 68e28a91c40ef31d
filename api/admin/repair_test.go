package admin

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestTheStatusTellsOfRepairs(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		st, d := newCluster(t).node.State(), newDocument(t)
		began := time.Now().Add(-time.Minute).UnixMilli()
		long := time.Now().Add(-time.Hour).UnixMilli()
		for _, c := range []struct {
			name   string
			repair *clusterpb.Repair
			away   bool
			state  string
			warns  bool
		}{
			{name: "whole"},
			{name: "fetches", repair: &clusterpb.Repair{SinceMs: long, Minutes: 14, DoneMinutes: 5, Samples: 7, LeftMs: 20_000}, state: "fetching"},
			{name: "waits for a moment", repair: &clusterpb.Repair{SinceMs: began, Minutes: 14, HeldUpBy: "n2 does not answer"}, state: "waiting"},
			{name: "waits for long", repair: &clusterpb.Repair{SinceMs: long, Minutes: 14, HeldUpBy: "n2 does not answer"}, state: "waiting", warns: true},
			{name: "away", repair: &clusterpb.Repair{SinceMs: long, Minutes: 14, HeldUpBy: "n2 does not answer"}, away: true, state: "away"},
		} {
			t.Log(c.name)
			healths := []*clusterpb.Health{{Role: "leader", Report: &clusterpb.Report{Node: "n1", Ready: true, Repair: c.repair}}}
			if c.away {
				healths[0].LastContactMs = 60_000
			}
			o := clusterstatus.Judge(clusterstatus.StatusInputs{State: st, Healths: healths, Leader: "n1", Plan: state.PlanSlots, Now: time.Now()})
			text, err := json.Marshal(o)
			ok(t, err)
			d.fits("status", d.at("components", "schemas", "Status"), text)
			got := o.Nodes[0].Repair
			if c.state == "" != (got == nil) || got != nil && got.State != c.state {
				t.Errorf("repair %+v", got)
			}
			if warns := strings.Contains(strings.Join(o.Warnings, "\n"), "cannot fetch them: n2 does not answer"); warns != c.warns || o.Healthy == c.away {
				t.Errorf("healthy %v, warnings %q", o.Healthy, o.Warnings)
			}
			checks := clusterstatus.Verify(clusterstatus.VerifyInputs{State: st, Healths: healths, Leader: "n1", Now: time.Now()}).Checks
			var names []string
			for _, check := range checks {
				names = append(names, check.Name)
			}
			if check := checks[slices.Index(names, "repairs")]; check.OK == c.warns || got != nil && !c.warns && check.Detail != got.Text {
				t.Errorf("the check says %+v", check)
			}
		}
	})
}
