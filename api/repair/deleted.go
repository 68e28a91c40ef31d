package repair

import (
	"maps"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// deletedTenants are those whose deletion can be undone. Nobody reads them, so they are not compared.
func deletedTenants(st *state.State) (out []tsdb.Key) {
	st.WalkTombstones(func(ts *clusterpb.Tombstone) bool {
		if t := ts.GetKept(); t != nil {
			out = append(out, keyOf(t))
		}
		return true
	})
	return out
}

// uncompared are the minutes that were compared while some tenants were deleted. They are noted again
// when a deletion is undone. They are in memory only.
type uncompared struct {
	tenants map[tsdb.Key]bool
	minutes map[int64]bool
	written ring.Period
}

// add notes that deleted tenants were not compared in some minutes.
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

// returned forgets the tenants that are no longer deleted, and says whether one of them lives again.
func (u *uncompared) returned(st *state.State) (lives bool) {
	if len(u.tenants) == 0 {
		return false
	}
	maps.DeleteFunc(u.tenants, func(k tsdb.Key, _ bool) bool {
		back := st.Tenant(k.Tenant).GetIncarnation() == k.Incarnation
		lives = lives || back
		return back || st.TenantWithData(k.Tenant).GetIncarnation() != k.Incarnation
	})
	return lives
}
