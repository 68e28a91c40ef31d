package clusterstatus

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// outlookCluster returns a four-node cluster with one ring on n1 alone and one ring with three
// replicas. The silent argument maps node names to the milliseconds since their last contact.
func outlookCluster(t *testing.T, silent map[string]int64) (*state.State, []*clusterpb.Health) {
	t.Helper()
	b := statetest.New(t, time.Now, nil)
	for _, name := range []string{"n2", "n3", "n4"} {
		b.Join(name)
	}
	b.Apply(&clusterpb.PutRing{Name: "main", Tenants: []string{"*"}, ReplicationFactor: 3, Slots: 16})
	var healths []*clusterpb.Health
	for i, name := range []string{"n1", "n2", "n3", "n4"} {
		role := []string{state.RoleLeader, state.RoleVoter, state.RoleVoter, state.RoleNonVoter}[i]
		healths = append(healths, &clusterpb.Health{Role: role, LastContactMs: silent[name], Report: &clusterpb.Report{Node: name, Ready: true}})
	}
	return b.State(), healths
}

func TestTheOutlookIsNeverBetterThanTheClusterIs(t *testing.T) {
	for name, tc := range map[string]struct {
		silent    map[string]int64
		leader    string
		tolerance int
		says      string
	}{
		"all are well":               {nil, "n1", 0, "If one more node fails"},
		"one has just fallen silent": {map[string]int64{"n4": 4000}, "n1", 0, "Writes and queries continue. If one more node fails"},
		"one is silent":              {map[string]int64{"n4": 60_000}, "n1", 0, "Writes and queries continue. If one more node fails"},
		"two are silent":             {map[string]int64{"n3": 60_000, "n4": 60_000}, "n1", 0, "Now writes to "},
		"three have just died":       {map[string]int64{"n1": 4000, "n2": 4000, "n3": 4000}, "n1", 0, "Now nothing can be changed, and no samples are written, and some queries get incomplete results."},
		"three are dead":             {map[string]int64{"n1": 60_000, "n2": 60_000, "n3": 60_000}, "", 0, "Now nothing can be changed, and no samples are written"},
	} {
		t.Run(name, func(t *testing.T) {
			st, healths := outlookCluster(t, tc.silent)
			o := statusOf(st, healths, tc.leader, nil, state.PlanSlots, time.Now())
			if o.FailureTolerance != tc.tolerance || !strings.HasPrefix(o.Outlook, tc.says) {
				t.Errorf("tolerance %d, outlook %q", o.FailureTolerance, o.Outlook)
			}
		})
	}
}

func TestRefusedTenantsAreAWarning(t *testing.T) {
	st, healths := outlookCluster(t, nil)
	for _, h := range healths[:2] {
		h.Report.RefusedTenants = []*clusterpb.RefusedTenant{
			{Tenant: "shop", RefusedPerSecond: 20, AcknowledgedPerSecond: 10_000, Reason: "too old"},
			{Tenant: "small", RefusedPerSecond: 0.2, Reason: "another value"},
			{Tenant: "rarely", RefusedPerSecond: 0.1, AcknowledgedPerSecond: 50, Reason: "too old"},
		}
	}
	o := statusOf(st, healths, "n1", nil, state.PlanSlots, time.Now())
	want := "tenant shop: 40 samples per second are refused, and their sender drops them: too old\n" +
		"tenant small: 0.4 samples per second are refused, and their sender drops them: another value"
	if got := strings.Join(o.Warnings, "\n"); got != want || !o.Healthy {
		t.Errorf("healthy %v, warnings:\n%s", o.Healthy, got)
	}
}
