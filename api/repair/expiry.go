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

// holdExpiry makes EarliestTime stop at health.ExpiryTime, so that samples are repaired and backfilled until
// the bucket has them, even after their retention.
//
// EarliestTime cannot call Health, which on the leader makes a heartbeat and so calls EarliestTime. It uses the
// last result of Health instead, which every round asks for before it compares anything.
func (c *Config) holdExpiry() {
	var held atomic.Int64
	held.Store(math.MaxInt64)
	healths, clock := c.Health, c.EarliestTime
	c.clock = clock
	c.Health = func() []*clusterpb.Health {
		all, limit := healths(), int64(math.MaxInt64)
		if slices.ContainsFunc(all, func(h *clusterpb.Health) bool { return h.GetLastContactMs() < 0 || h.GetReport().GetReplaying() }) {
			limit = held.Load() // that member may be the one with the samples
		}
		held.Store(health.ExpiryTime(all, limit))
		return all
	}
	c.EarliestTime = func() time.Time { return time.UnixMilli(min(clock().UnixMilli(), held.Load())) }
}

// withoutExpired drops the tenants whose samples of some minutes are older than their retention, whether or not
// the bucket has them.
func (h *Healer) withoutExpired(st *state.State, keys []tsdb.Key, in diff.Minutes) []tsdb.Key {
	_, maxt := in.Range()
	now := h.cfg.clock().UnixMilli()
	return slices.DeleteFunc(keys, func(k tsdb.Key) bool {
		keep := st.TenantConfig(st.Tenant(k.Tenant)).Retention
		return keep > 0 && maxt < now-keep
	})
}
