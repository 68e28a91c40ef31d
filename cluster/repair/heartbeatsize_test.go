package repair

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

func TestGapsAndWatermarksOfManyTenantsFitIntoAHeartbeat(t *testing.T) {
	testkit.Long(t)
	const tenants, hour = 10_000, 3_600_000
	c := statetest.New(t, time.Now, nil)
	for i := range tenants {
		c.PutTenant(fmt.Sprintf("tenant-%05d", i))
	}
	st, now := c.State(), time.Now().UnixMilli()
	var all []*clusterpb.Tenant
	st.WalkTenantsWithData(func(t *clusterpb.Tenant) { all = append(all, t) })

	// A heartbeat is largest when 128 tenants have lost samples, because that many are still listed
	// by name.
	for _, affected := range []int{32, 128, tenants} {
		for _, count := range []uint64{1, 8} {
			marks, periods := assignments{}, map[string]ring.Period{}
			for i, tenant := range all[:affected] {
				begin := now - int64(i%32+1)*hour
				periods[tenant.GetId()] = ring.Period{Begin: begin, End: begin + 1000}
			}
			for n := range count {
				marks.advance(1<<20+n, ring.Period{Begin: now - 100*hour, End: now})
				for _, tenant := range all[:affected] {
					marks.addFault(fault{key: tsdb.Key{Tenant: tenant.GetId(), Incarnation: tenant.GetIncarnation()}, revision: 1<<20 + n, period: periods[tenant.GetId()], verdict: coverage.Unavailable})
				}
			}
			report := &clusterpb.Report{Watermarks: marks.report(st, now), Gaps: coverage.Report(st, now, func(t *clusterpb.Tenant) []coverage.Gap {
				if p, ok := periods[t.GetId()]; ok {
					return []coverage.Gap{{Period: p, Level: coverage.Damaged, Refetched: true, Noticed: now}}
				}
				return nil
			})}
			t.Logf("%d tenants with gaps, %d assignments: %d bytes", affected, count, proto.Size(report))
			require.LessOrEqual(t, proto.Size(report), 2048)
			require.Len(t, report.GetWatermarks(), int(count))
			for _, w := range report.GetWatermarks() {
				for tenant, p := range periods {
					require.True(t, slices.ContainsFunc(w.GetGaps(), func(g *clusterpb.Gap) bool {
						return g.GetBeginMs() <= p.Begin && p.End <= g.GetEndMs() && (len(g.GetTenants()) == 0 || slices.Contains(g.GetTenants(), coverage.ShortName(tenant)))
					}), "the gap of %s is not reported", tenant)
				}
			}
		}
	}
}
