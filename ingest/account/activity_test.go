package account

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const tenantID = "team-a"

func TestActivityOfAnHour(t *testing.T) {
	at := time.Date(2026, 12, 1, 12, 0, 30, 0, time.UTC)
	l := newActivityLog(func() time.Time { return at })
	i := &Account{activity: l}
	activity := func() (a Activity) {
		i.Activities(func(tenant string, of Activity) {
			require.Equal(t, tenantID, tenant)
			a = of
		})
		return a
	}
	l.acknowledge(tenantID, 600)
	l.refuse("", "invented", 5) // a refusal without a tenant, as for an unauthorized sender, is not counted
	l.refuse(tenantID, "too old", 7)
	require.Equal(t, Activity{SamplesPerSecond: 60, Refused: map[string]uint64{"too old": 7}}, activity())
	at = at.Add(time.Minute)
	l.acknowledge(tenantID, 60)
	l.refuse(tenantID, "another value", 2)
	require.Equal(t, Activity{SamplesPerSecond: 8, Refused: map[string]uint64{"too old": 7, "another value": 2}}, activity())
	at = at.Add(time.Minute)
	require.Equal(t, ActivityHistory{
		End: at.Truncate(time.Minute).Local(), Acknowledged: []uint64{600, 60}, Refused: []uint64{7, 2},
	}, i.ActivityHistory(tenantID))
	require.Equal(t, []uint64{0, 0}, i.ActivityHistory("another").Acknowledged)

	at = at.Add(59 * time.Minute)
	require.Equal(t, Activity{Refused: map[string]uint64{"another value": 2}}, activity())
	l.sweep(func(string) bool { return true })
	require.Len(t, l.tenants, 1)
	at = at.Add(time.Minute)
	l.sweep(func(string) bool { return true })
	require.Empty(t, l.tenants)
	require.Len(t, i.ActivityHistory(tenantID).Acknowledged, 60)
}

func TestTheFirstMinuteHasTheWholeRate(t *testing.T) {
	began := time.Date(2026, 12, 1, 12, 0, 30, 0, time.UTC)
	at := began
	l := newActivityLog(func() time.Time { return at })
	i := &Account{activity: l}
	for second := 1; second <= 200; second++ {
		at = at.Add(time.Second / 2)
		l.acknowledge(tenantID, 7)
		at = at.Add(time.Second / 2)
		want := 7 * min(float64(second)/10, 1) // rates are averaged over at least ten seconds
		require.InDelta(t, want, i.Activity(tenantID).SamplesPerSecond, 1e-9, "after %d s", second)
	}
}
