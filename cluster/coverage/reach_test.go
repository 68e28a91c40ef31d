package coverage

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

func TestAWideWindowCountsUntilAllMembersHaveAppliedItsEnd(t *testing.T) {
	now := time.Now()
	b := statetest.NewAt(t, 5, func() time.Time { return now }, nil)
	setWindow := func(days int64) {
		b.Apply(&clusterpb.PutTenant{Id: "importer", Spec: &clusterpb.TenantSpec{OutOfOrderWindowMs: new(days * state.Day)}})
	}
	daysBack := func(tenant string, at time.Time) int64 {
		ms := at.UnixMilli()
		return (ms - View{State: b.State(), Tenant: tenant}.Reach()(ring.Period{Begin: ms, End: ms}).Begin) / state.Day
	}
	expire := func(applied uint64) {
		b.Apply(&clusterpb.Expire{TombstonesThrough: &applied})
		now = now.Add(time.Hour)
	}
	setWindow(14)
	setWindow(0)
	beforeUpgrade := now
	b.Apply(&clusterpb.RaiseVersion{Version: state.NewestVersion})
	expire(b.State().Revision() - 1)
	require.EqualValues(t, 14, daysBack("", now), "a member may still follow the rules of the former version")
	expire(b.State().Revision())
	require.EqualValues(t, 14, daysBack("", beforeUpgrade))
	require.Zero(t, daysBack("importer", now))

	quiet := now
	now = now.Add(time.Hour)
	first := now
	for days := int64(40); days >= 0; days-- {
		setWindow(days)
		require.Zero(t, daysBack("", now))
		expire(b.State().Revision())
		require.Equal(t, days, daysBack("importer", now))
	}
	require.EqualValues(t, 40, daysBack("importer", first))
	require.Zero(t, daysBack("importer", quiet))
	require.Less(t, len(b.State().Tenant("importer").GetWindows()), 20)
}
