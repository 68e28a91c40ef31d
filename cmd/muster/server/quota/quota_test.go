package quota

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

func limitSeries(c *statetest.Cluster, tenant string, limit int64) tsdb.Key {
	c.Apply(&clusterpb.PutTenant{Id: tenant, Spec: &clusterpb.TenantSpec{Limits: &clusterpb.Limits{ActiveSeries: &limit}}})
	return tsdb.Key{Tenant: tenant, Incarnation: c.State().Tenant(tenant).GetIncarnation()}
}

func TestTheQuotaFollowsTheControlState(t *testing.T) {
	c := statetest.New(t, time.Now, nil)
	q := New(statetest.StoreID("n1"), c.State, time.Now)
	key := limitSeries(c, "a", 100)
	require.EqualValues(t, 100, q.Of(key).Series)
	limitSeries(c, "a", 200)
	require.EqualValues(t, 200, q.Of(key).Series)
	require.Zero(t, q.Of(tsdb.Key{Tenant: "a", Incarnation: key.Incarnation - 1}), "another incarnation")
	require.Nil(t, New(statetest.StoreID("unknown"), c.State, time.Now).Of(key).Slots, "a store outside the cluster")
	limitSeries(c, "a", 0)
	require.Zero(t, q.Of(key), "no limit")
}

func TestANewSlotCountsAfterAnHour(t *testing.T) {
	now := time.Now()
	clock := func() time.Time { return now }
	c := statetest.New(t, clock, nil)
	c.Join("n2")
	old := limitSeries(c, "old", 100)
	n1, n2 := New(statetest.StoreID("n1"), c.State, clock), New(statetest.StoreID("n2"), c.State, clock)
	require.EqualValues(t, 1, n1.Of(old).Slots.Share())

	now = now.Add(2 * time.Hour)
	c.MoveSlot(0, "n2")
	now = now.Add(59 * time.Minute)
	require.EqualValues(t, 0.75, n1.Of(old).Slots.Share())
	require.Zero(t, n2.Of(old).Slots.Share())
	require.EqualValues(t, 0.25, n2.Of(limitSeries(c, "new", 100)).Slots.Share(), "a tenant created after the move has all its series there")
	now = now.Add(2 * time.Minute)
	require.EqualValues(t, 0.25, n2.Of(old).Slots.Share())
}

func TestNoSlotCountsForAnHourAfterATenantChangesRings(t *testing.T) {
	moved := time.UnixMilli(1_800_000_000_000)
	tenant := &clusterpb.Tenant{Route: &clusterpb.Route{Ring: 2, BeginMs: moved.UnixMilli()}, PastRoutes: []*clusterpb.Route{{Ring: 1}}}
	for since, want := range map[time.Duration]bool{-time.Minute: true, 0: false, 59 * time.Minute: false, time.Hour: true} {
		_, ok := heldSince(tenant, moved.Add(since))
		require.Equal(t, want, ok, "%v after the move", since)
	}
}

func TestOnlyTenantsNearALimitAreExported(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	reg.MustRegister(Collector{
		Series: func() []tsdb.QuotaUse {
			return []tsdb.QuotaUse{
				{Key: tsdb.Key{Tenant: "low"}, Series: 79, Limit: 100},
				{Key: tsdb.Key{Tenant: "near"}, Series: 80, Limit: 100},
				{Key: tsdb.Key{Tenant: "wide"}, Series: 80, FullestMetric: 0.9},
			}
		},
		Rates: func(visit func(tenant, limit string, used float64)) {
			visit("low", "samples_per_second", 0.5)
			visit("over", "samples_per_second", 1.5)
		},
	})
	families, err := reg.Gather()
	require.NoError(t, err)
	require.Len(t, families, 1)
	got := map[string]float64{}
	for _, m := range families[0].GetMetric() {
		got[m.GetLabel()[1].GetValue()+" "+m.GetLabel()[0].GetValue()] = m.GetGauge().GetValue()
	}
	require.Equal(t, map[string]float64{"near active_series": 0.8, "over samples_per_second": 1.5, "wide series_per_metric": 0.9}, got)
}

func TestSeriesArriveForFiveMinutesAfterAMove(t *testing.T) {
	now := time.Now()
	clock := func() time.Time { return now }
	c := statetest.New(t, clock, nil)
	c.Join("n2")
	c.PutTenant("old")
	n1, n2 := New(statetest.StoreID("n1"), c.State, clock), New(statetest.StoreID("n2"), c.State, clock)
	require.False(t, n1.Arriving("old"))
	now = now.Add(time.Hour)
	c.MoveSlot(0, "n2")
	now = now.Add(4 * time.Minute)
	c.PutTenant("new")
	require.Equal(t, []bool{false, true, false, false}, []bool{n1.Arriving("old"), n2.Arriving("old"), n2.Arriving("new"), n2.Arriving("unknown")})
	now = now.Add(2 * time.Minute)
	require.False(t, n2.Arriving("old"))
}
