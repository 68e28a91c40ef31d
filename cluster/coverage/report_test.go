package coverage

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

func TestAReportIsSmallAndCoversEveryGap(t *testing.T) {
	const tenants, minute = 10_000, 60_000
	c := statetest.New(t, time.Now, nil)
	numbers := map[string]int64{}
	for i := range int64(tenants) {
		name := fmt.Sprintf("tenant-%05d", i)
		c.PutTenant(name)
		numbers[name] = i
	}
	now := time.Now().UnixMilli()
	at := func(minutesAgo int64) []Gap {
		return []Gap{{Period: ring.Period{Begin: now - minutesAgo*minute, End: now - minutesAgo*minute + 10}}}
	}
	for name, tc := range map[string]struct {
		every int64 // every nth tenant is missing samples
		gap   func(i int64) []Gap
		named int
	}{
		"all tenants, one time":       {1, func(int64) []Gap { return at(5) }, 0},
		"all tenants, their own time": {1, at, 0},
		"ten tenants":                 {1000, at, 10},
		"half of the tenants":         {2, func(int64) []Gap { return at(5) }, 0},
	} {
		gapsOf := func(t *clusterpb.Tenant) []Gap {
			if i := numbers[t.GetId()]; i%tc.every == 0 {
				return tc.gap(i)
			}
			return nil
		}
		report, named := Report(c.State(), now, gapsOf), 0
		require.LessOrEqual(t, proto.Size(&clusterpb.Report{Gaps: report}), 2048, name)
		for _, g := range report {
			named += len(g.GetTenants())
		}
		require.Equal(t, tc.named, named, name)
		c.State().WalkTenants("", func(tenant *clusterpb.Tenant) bool {
			for _, want := range gapsOf(tenant) {
				require.True(t, slices.ContainsFunc(report, func(g *clusterpb.Gap) bool {
					return g.GetBeginMs() <= want.Begin && want.End <= g.GetEndMs() &&
						(len(g.GetTenants()) == 0 || slices.Contains(g.GetTenants(), ShortName(tenant.GetId())))
				}), "%s: %s", name, tenant.GetId())
			}
			return true
		})
	}
	require.Empty(t, Report(c.State(), now+17*state.Day, func(*clusterpb.Tenant) []Gap { return at(5) }), "expired gaps")
}
