package admin

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestStatusWarnsOfAZoneThatMayNotFail(t *testing.T) {
	for zones, want := range map[string]string{
		"abc":    "",
		"aaa":    "",
		"abcabc": "",
		"abca":   "if zone a fails, writes to ",
		"aabbcc": "if zone a fails, the cluster has no leader: it has 2 of 3 voters",
	} {
		t.Run(zones, func(t *testing.T) {
			b := statetest.New(t, time.Now, nil)
			var healths []*clusterpb.Health
			for k, zone := range strings.Split(zones, "") {
				name, role := fmt.Sprint("n", k+1), state.RoleNonVoter
				if k > 0 {
					b.Join(name)
				}
				if k < 3 {
					role = state.RoleVoter
				}
				b.Apply(&clusterpb.UpdateMember{Name: name, Zone: &zone})
				healths = append(healths, &clusterpb.Health{Role: role, Report: &clusterpb.Report{Node: name, Ready: true}})
			}
			b.Apply(&clusterpb.PutRing{Name: "main", Tenants: []string{"a*"}, ReplicationFactor: 3, Slots: 64})
			var got []string
			for _, w := range statusOf(b.State(), healths, "n1", nil, state.PlanSlots, time.Now()).Warnings {
				if strings.Contains(w, "zone") {
					got = append(got, w)
				}
			}
			if want == "" {
				require.Empty(t, got)
				return
			}
			require.Len(t, got, 1)
			require.Contains(t, got[0], want)
		})
	}
}

func TestStatusWarnsOfASmallTenantThatLosesManyOfItsSamples(t *testing.T) {
	st, healths := outlookCluster(t, nil)
	healths[0].Report.RefusedTenants = []*clusterpb.RefusedTenant{
		{Tenant: "small", RefusedPerSecond: 0.9, AcknowledgedPerSecond: 2}, {Tenant: "large", RefusedPerSecond: 1500},
	}
	warnings := strings.Join(statusOf(st, healths, "n1", nil, state.PlanSlots, time.Now()).Warnings, "\n")
	require.Contains(t, warnings, "tenant small: 0.9 samples")
	require.Contains(t, warnings, "tenant large: 1500 samples")
}
