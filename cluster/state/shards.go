package state

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// The values of the shards setting that are not a number of slots.
const (
	ShardsAll  = 0
	ShardsAuto = -1
)

// ShardsText returns a value of the shards setting as the CLI and the API show it.
func ShardsText(n int64) string {
	switch n {
	case ShardsAll:
		return "all"
	case ShardsAuto:
		return "auto"
	default:
		return strconv.FormatInt(n, 10)
	}
}

// ParseShards is the inverse of ShardsText.
func ParseShards(text string) (int64, error) {
	switch n, err := strconv.ParseInt(text, 10, 64); {
	case text == "all":
		return ShardsAll, nil
	case text == "auto":
		return ShardsAuto, nil
	case err == nil && isShardCount(n):
		return n, nil
	}
	return 0, fmt.Errorf("%s: %s", Quote(text), wantShards)
}

const wantShards = "want auto, all, or a power of two from 1 to 65536, such as 4"

func isShardCount(n int64) bool { return n > 0 && n <= ring.MaxSlots && n&(n-1) == 0 }

func checkShards(prefix string, s *clusterpb.TenantSpec) *clusterpb.Refusal {
	if n := s.GetShards(); n != ShardsAll && n != ShardsAuto && !isShardCount(n) {
		return Invalid(prefix+"shards", "%sshards %d: %s", prefix, n, wantShards)
	}
	return nil
}

// shardsSetting returns a tenant's shards setting, with the defaults filled in.
func (s *State) shardsSetting(t *clusterpb.Tenant) int64 {
	for _, spec := range []*clusterpb.TenantSpec{t.GetSpec(), s.settings.GetTenantDefaults()} {
		if spec != nil && spec.Shards != nil {
			return spec.GetShards()
		}
	}
	if s.cluster.GetAutoShards() {
		return ShardsAuto
	}
	return ShardsAll
}

// TableOf returns the slots that a tenant uses under one of its routes (see ring.Table.For), or nil
// if the route has no ring. All code that maps a tenant's series to stores must use this table.
func (s *ringSet) TableOf(t *clusterpb.Tenant, r *clusterpb.Route) *ring.Table {
	if of := s.RingByID(r.GetRing()); of != nil {
		return of.Table.For(t.GetId(), int(r.GetShards())).Since(r.GetFrom())
	}
	return nil
}

// AwaitsShards reports whether a tenant was switched to automatic shards and still has the number
// of shards from before.
func (s *State) AwaitsShards(t *clusterpb.Tenant) bool {
	return !t.GetShardsFitted() && s.shardsSetting(t) == ShardsAuto
}

// DeferredShardsOf returns the number of shards in a tenant's settings, and whether the tenant is still
// waiting for them.
func (s *State) DeferredShardsOf(t *clusterpb.Tenant) (int64, bool) {
	n := s.shardsSetting(t)
	return n, t != nil && s.Supports(featureDeferredShards) && n != ShardsAuto && n != int64(t.GetRoute().GetShards())
}

// NeedsShards reports whether a FitShards command with this count would change its tenant.
func (s *State) NeedsShards(c *clusterpb.ShardCount) bool {
	t := s.Tenant(c.GetTenant())
	if n, deferred := s.DeferredShardsOf(t); deferred {
		return t.GetRoute().GetFrom() == c.GetRoute() && n == int64(c.GetShards())
	}
	if t == nil || t.GetRoute().GetFrom() != c.GetRoute() || !isShardCount(int64(c.GetShards())) {
		return false
	}
	return s.AwaitsShards(t) || t.GetShardsFitted() && c.GetShards() > t.GetRoute().GetShards()
}

// ArrivalOnRing returns the time at which a tenant came to its current ring, in Unix milliseconds, and
// whether it came from another ring. Changes of its shards do not count.
func ArrivalOnRing(t *clusterpb.Tenant) (ms int64, moved bool) {
	first := t.GetRoute()
	for _, past := range slices.Backward(t.GetPastRoutes()) {
		if past.GetRing() != first.GetRing() || past.GetTo() != first.GetFrom() {
			return first.GetBeginMs(), true
		}
		first = past
	}
	return first.GetBeginMs(), false
}

// GainedSeries reports whether a change of a tenant's shards after the given time has moved series
// to a store. The store creates them when their next samples arrive.
func (s *ringSet) GainedSeries(t *clusterpb.Tenant, store ring.Store, sinceMs int64) bool {
	now := s.TableOf(t, t.GetRoute())
	for _, past := range t.GetPastRoutes() {
		if now == nil || past.GetEndMs() <= sinceMs || past.GetRing() != t.GetRoute().GetRing() {
			continue
		}
		then := s.TableOf(t, past)
		for i := range max(now.Slots(), then.Slots()) {
			if now.At(i%now.Slots()).Replicas.Has(store) && !then.At(i%then.Slots()).Replicas.Has(store) {
				return true
			}
		}
	}
	return false
}
