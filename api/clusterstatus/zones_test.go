package clusterstatus

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/coverage"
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

func TestStatusWarnsOfHistoryThatDependsOnOneZoneUntilItIsBackfilled(t *testing.T) {
	b := statetest.New(t, time.Now, nil)
	var healths []*clusterpb.Health
	for k, zone := range strings.Split("abca", "") {
		name := fmt.Sprint("n", k+1)
		if k > 0 {
			b.Join(name)
		}
		b.Apply(&clusterpb.UpdateMember{Name: name, Zone: &zone})
		healths = append(healths, &clusterpb.Health{Role: state.RoleNonVoter, Report: &clusterpb.Report{Node: name, Ready: true}})
	}
	b.Apply(&clusterpb.PutRing{Name: "main", Tenants: []string{"a"}, ReplicationFactor: 3, Slots: 1, Nodes: []string{"n1", "n2", "n4"}})
	b.Apply(&clusterpb.PutRing{Name: "main", Tenants: []string{"a"}, ReplicationFactor: 3}, &clusterpb.PutTenant{Id: "a"})
	r := b.State().Ring("main")
	b.Apply(&clusterpb.MoveSlots{Ring: r.Spec.GetId(), Steps: []*clusterpb.SlotStep{{Replicas: []uint32{1, 2, 3}, Quorum: 2, Base: r.Table.At(0).Changed}}})
	b.Apply(&clusterpb.CloseEpochs{Ring: r.Spec.GetId(), Epochs: []*clusterpb.EpochKey{{To: b.State().Revision()}}})
	plan := func() *clusterpb.AssignTargets {
		return coverage.NewPlanner(b.State(), time.Now().UnixMilli()).Assign(b.State().Ring("main"))
	}
	warnings := func() string {
		return fmt.Sprint(statusOf(b.State(), healths, "n1", nil, state.PlanSlots, time.Now()).Warnings)
	}

	require.Equal(t, []uint32{2}, plan().GetEpochs()[0].GetStores(), "the replica in the other zone fetches only the difference")
	b.Apply(plan())
	require.Nil(t, plan())
	require.Contains(t, warnings(), "if zone a fails, queries for samples of ring main up to ")
	healths[1].Report.Watermarks = []*clusterpb.Watermark{{Revision: b.State().Revision()}}
	require.NotContains(t, warnings(), "zone")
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
