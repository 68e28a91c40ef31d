package state

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func retain(id string, ms int64) *clusterpb.PutTenant {
	return &clusterpb.PutTenant{Id: id, Spec: &clusterpb.TenantSpec{RetentionMs: &ms}}
}

func retainByDefault(ms int64) *clusterpb.PutSettings {
	s := DefaultSettings()
	s.TenantDefaults.RetentionMs = &ms
	return &clusterpb.PutSettings{Settings: s}
}

// newRetentionCluster has a tenant `own` with a retention of 90 days, and a tenant `default` with 15 days.
func newRetentionCluster(t *testing.T) *history {
	h := newCluster(t, 1, 1)
	h.do(&clusterpb.RaiseVersion{Version: uint32(featureDelayedRetention)})
	h.do(retain("own", 90*Day))
	h.do(&clusterpb.PutTenant{Id: "default"})
	return h
}

func (h *history) retention(id string) int64 {
	return h.state.TenantConfig(h.state.Tenant(id)).Retention
}

// pass advances the clock and, as the leader would, puts shortened retentions into
// effect once their delay is over.
func (h *history) pass(ms int64) {
	if h.now += ms; h.state.HasExpiredRetentionDelay(h.now) {
		h.do(&clusterpb.EndDeletionDelays{})
	}
}

func TestEveryWayToShortenARetentionWaitsForTheDeletionDelay(t *testing.T) {
	for name, c := range map[string]struct {
		tenant   string
		from, to int64
		change   func(h *history)
	}{
		"its own":               {"own", 90 * Day, hour, func(h *history) { h.do(retain("own", hour)) }},
		"from unlimited":        {"own", 0, hour, func(h *history) { h.do(retain("own", 0)); h.do(retain("own", hour)) }},
		"twice":                 {"own", 90 * Day, hour, func(h *history) { h.do(retain("own", Day)); h.pass(20 * hour); h.do(retain("own", hour)) }},
		"back to the default":   {"own", 90 * Day, 15 * Day, func(h *history) { h.do(&clusterpb.PutTenant{Id: "own"}) }},
		"away from the default": {"default", 15 * Day, hour, func(h *history) { h.do(retain("default", hour)) }},
		"the default":           {"default", 15 * Day, hour, func(h *history) { h.do(retainByDefault(hour)) }},
		"the default, then its own": {"default", 15 * Day, Day, func(h *history) {
			h.do(retainByDefault(hour))
			h.do(retain("default", Day))
		}},
		"a restored snapshot": {"own", 90 * Day, hour, func(h *history) {
			h.do(&clusterpb.RestoreState{Tenants: []*clusterpb.RestoredTenant{{Id: "own", Version: h.state.Tenant("own").GetVersion(), Spec: retain("own", hour).GetSpec()}}})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			h := newRetentionCluster(t)
			c.change(h)
			h.pass(23 * hour)
			// Unrelated changes neither end nor extend the delay before the shorter retention takes
			// effect.
			h.do(&clusterpb.PutTenant{Id: c.tenant, Spec: h.state.Tenant(c.tenant).GetSpec(), State: clusterpb.TenantState_TENANT_SUSPENDED})
			h.do(&clusterpb.PutSettings{Settings: h.state.Settings()})
			restored, err := ReadState(bytes.NewReader(encoded(t, h.state)))
			require.NoError(t, err)
			require.Equal(t, c.from, restored.TenantConfig(restored.Tenant(c.tenant)).Retention)
			require.GreaterOrEqual(t, h.state.LongestRetention(), c.from, "epochs are kept as long")
			h.pass(hour)
			require.Equal(t, c.to, h.retention(c.tenant))
			require.False(t, h.state.HasExpiredRetentionDelay(h.now))
		})
	}
}

func TestAShorterRetentionIsUndoneOrHurried(t *testing.T) {
	h := newRetentionCluster(t)
	h.do(retain("own", hour))
	h.do(retainByDefault(hour))
	h.do(retain("own", 90*Day))
	h.do(retainByDefault(15 * Day))
	require.Zero(t, h.state.RetentionDelayedUntil(h.state.Tenant("own"))+h.state.RetentionDelayedUntil(nil))

	tenant, settings := retain("own", hour), retainByDefault(hour)
	h.do(tenant)
	h.do(settings)
	tenant.Now, settings.Now = true, true
	h.do(tenant)
	h.do(settings)
	require.Equal(t, []int64{hour, hour}, []int64{h.retention("own"), h.retention("default")})
}

func TestAnOlderClusterVersionShortensARetentionAtOnce(t *testing.T) {
	h := newCluster(t, 1, 1)
	h.do(&clusterpb.RaiseVersion{Version: uint32(featureDelayedRetention) - 1})
	h.do(retain("a", Day))
	shorter := retain("a", hour)
	h.do(shorter)
	require.Equal(t, hour, h.retention("a"))
	shorter.Now = true
}

func TestOnlyChangesThatDeleteSamplesFreeTheDisk(t *testing.T) {
	s := newRetentionCluster(t).state
	require.True(t, s.FreesDisk(command(retain("own", Day))))
	require.True(t, s.FreesDisk(command(retainByDefault(Day))))
	require.True(t, s.FreesDisk(command(&clusterpb.DeleteTenant{Id: "own"})))
	require.False(t, s.FreesDisk(command(retain("own", 0))))
	require.False(t, s.FreesDisk(command(retain("new", Day))))
	require.False(t, s.FreesDisk(command(retainByDefault(15*Day))))
}

func TestARestoreNamesTheTenantsWhoseRetentionItShortens(t *testing.T) {
	h := newRetentionCluster(t)
	file := h.state
	h.do(retain("own", 0))
	require.Contains(t, Compare(h.state, file, RestoreOptions{NowMs: h.now}).Notes[0], "1 tenants get a shorter retention, which deletes their older samples after deletion_delay: own;")
	require.Empty(t, Compare(file, h.state, RestoreOptions{NowMs: h.now}).Notes)
}

func TestEveryWayToShortenABucketRetentionWaitsForTheDeletionDelay(t *testing.T) {
	own := func(local, bucket int64) *clusterpb.PutTenant {
		put := retain("own", local)
		put.Spec.BucketRetentionMs = &bucket
		return put
	}
	byDefault := retainByDefault(15 * Day)
	byDefault.Settings.TenantDefaults.BucketRetentionMs = new(30 * Day)
	for name, c := range map[string]struct {
		before, change proto.Message
		from           int64
	}{
		"its own":               {own(Day, 90*Day), own(Day, 30*Day), 90 * Day},
		"from unlimited":        {retain("own", Day), own(Day, 30*Day), 0},
		"the default":           {&clusterpb.PutTenant{Id: "own"}, byDefault, 0},
		"the longer retention":  {own(90*Day, 30*Day), own(Day, 30*Day), 90 * Day},
		"down to the retention": {own(30*Day, 90*Day), own(30*Day, Day), 90 * Day},
	} {
		t.Run(name, func(t *testing.T) {
			h := newRetentionCluster(t)
			h.do(c.before)
			h.pass(Day)
			h.do(c.change)
			require.Equal(t, h.now+Day, h.state.BucketRetentionDelayedUntil(h.state.Tenant("own")))
			h.pass(23 * hour)
			h.do(&clusterpb.PutTenant{Id: "own", Spec: h.state.Tenant("own").GetSpec()})
			h.do(&clusterpb.PutSettings{Settings: h.state.Settings()})
			require.Equal(t, c.from, h.state.TenantConfig(h.state.Tenant("own")).BucketRetention)
			h.pass(hour)
			require.Equal(t, 30*Day, h.state.TenantConfig(h.state.Tenant("own")).BucketRetention)
			require.False(t, h.state.HasExpiredRetentionDelay(h.now))
		})
	}
	h := newCluster(t, 1, 1)
	h.do(&clusterpb.RaiseVersion{Version: 4})
}
