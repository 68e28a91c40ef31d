package repair

import (
	"maps"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// deletedTenants returns the deleted tenants that can still be restored. They cannot be read, so
// they are not compared.
func deletedTenants(st *state.State) (out []tsdb.Key) {
	st.WalkTombstones(func(ts *clusterpb.Tombstone) bool {
		if t := ts.GetKept(); t != nil {
			out = append(out, keyOf(t))
		}
		return true
	})
	return out
}

// uncompared tracks the minutes of missed samples that were repaired while some tenants were
// deleted, so that the repair skipped these tenants. If such a tenant is restored, the minutes are
// queued for repair again. This record is not persisted.
type uncompared struct {
	tenants map[tsdb.Key]bool
	minutes map[int64]bool
	written ring.Period
}

// add records that the deleted tenants were not compared in the given minutes.
func (u *uncompared) add(deleted []tsdb.Key, minutes map[int64]bool, written ring.Period) {
	if len(deleted) == 0 {
		return
	}
	if len(u.tenants) == 0 {
		*u = uncompared{map[tsdb.Key]bool{}, map[int64]bool{}, written}
	}
	for _, k := range deleted {
		u.tenants[k] = true
	}
	maps.Copy(u.minutes, minutes)
	u.written = ring.Period{Begin: min(u.written.Begin, written.Begin), End: max(u.written.End, written.End)}
}

// pruneRestored removes the tenants that have been restored or purged, and reports whether any was
// restored.
func (u *uncompared) pruneRestored(st *state.State) (anyRestored bool) {
	if len(u.tenants) == 0 {
		return false
	}
	maps.DeleteFunc(u.tenants, func(k tsdb.Key, _ bool) bool {
		restored := st.Tenant(k.Tenant).GetIncarnation() == k.Incarnation
		anyRestored = anyRestored || restored
		return restored || st.TenantWithData(k.Tenant).GetIncarnation() != k.Incarnation
	})
	return anyRestored
}
