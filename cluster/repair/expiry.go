package repair

import (
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// holdExpiry wraps Config.EarliestTime, the clock that decides which samples have expired, so that
// it does not advance past health.ExpiryTime. Samples are then repaired and copied until they
// are in the bucket, even after their retention has passed.
//
// Only a current report shows that a member has no such samples. The clock therefore stops at a silent
// member's last heartbeat, and goes back by maxLookback for a member that has not reported on all its
// tenants. That costs only comparisons, because the sources have deleted the uploaded samples.
//
// EarliestTime cannot call Config.Health, because on the leader Health builds a heartbeat, which
// calls EarliestTime. It uses the last result of Health instead; every repair round calls Health
// before it compares anything.
func (c *Config) holdExpiry() {
	var held atomic.Int64
	held.Store(math.MaxInt64)
	healths, clock, current := c.Health, c.EarliestTime, c.State
	c.clock = clock
	c.Health = func() []*clusterpb.Health {
		all, limit, now := healths(), int64(math.MaxInt64), clock().UnixMilli()
		for _, m := range current().Members() {
			switch h := health.Of(all, m.GetName()); {
			case len(h.GetReport().GetStoreId()) == 0 || h.GetLastContactMs() < 0 || h.GetReport().GetReplaying() || len(h.GetReport().GetClosedTenants()) > 0:
				limit = min(limit, held.Load(), now-maxLookback.Milliseconds())
			case !health.HeardWithin(h, health.ContactTimeout(h)):
				limit = min(limit, now-h.GetLastContactMs())
			}
		}
		held.Store(health.ExpiryTime(all, limit))
		return all
	}
	c.EarliestTime = func() time.Time { return time.UnixMilli(min(clock().UnixMilli(), held.Load())) }
}

// isDropped reports whether a node may have dropped a tenant's samples in some of the given minutes
// for disk space, so that the replicas differ.
func isDropped(st *state.State, key tsdb.Key, in diff.Minutes) bool {
	mint, _ := in.Range()
	drops := st.Tenant(key.Tenant).GetDrops()
	return drops != nil && mint < drops.GetBeforeMs()
}

// withoutExpired removes the tenants for which all of the given minutes are past the retention,
// whether or not the samples have been uploaded, or for which some of the minutes were dropped.
func (h *fetcher) withoutExpired(st *state.State, keys []tsdb.Key, in diff.Minutes) []tsdb.Key {
	_, maxt := in.Range()
	now := h.cfg.clock().UnixMilli()
	return slices.DeleteFunc(keys, func(k tsdb.Key) bool {
		retention := st.TenantConfig(st.Tenant(k.Tenant)).Retention
		return retention > 0 && maxt < now-retention || isDropped(st, k, in)
	})
}
