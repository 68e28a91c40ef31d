package tenantdata

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"sync/atomic"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// A DropRecord is this node's own copy of the tenants' Drops. A cluster that is recovered from an older
// control state or from a backup has forgotten the latest drops, but the blocks are still gone. The
// node then does not count as a replica of these tenants until it has committed their drops again.
//
// Every node keeps the record, because nodes that dropped nothing have skipped repairs of these times.
type DropRecord struct {
	path  string
	drops atomic.Pointer[map[tsdb.Key]*clusterpb.Drops] // the map is replaced, never modified

	// Only the Dropper's goroutine uses these fields.
	revision uint64 // revision of the control state that was last copied
	unsaved  bool
}

// savedDrops is one tenant's entry in the record's file.
type savedDrops struct {
	Before          int64 `json:"before"`
	DiscardedBefore int64 `json:"discarded_before,omitempty"`
	Early           int64 `json:"early,omitempty"`
}

// OpenDropRecord reads the record in the given file, which need not exist. After an error the record is
// empty but usable.
func OpenDropRecord(path string) (*DropRecord, error) {
	r, drops, saved := &DropRecord{path: path}, map[tsdb.Key]*clusterpb.Drops{}, map[string]savedDrops{}
	r.drops.Store(&drops)
	if err := durable.ReadJSON(path, &saved); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return r, fmt.Errorf("read the record of dropped blocks: %w", err)
	}
	for name, s := range saved {
		if key, ok := tsdb.ParseKey(name); ok && s.Before > 0 {
			drops[key] = &clusterpb.Drops{BeforeMs: s.Before, DiscardedBeforeMs: min(s.DiscardedBefore, s.Before), EarlyMs: s.Early}
		}
	}
	return r, nil
}

// Unannounced reports whether the record has drops of a tenant that the current control state lacks.
func (r *DropRecord) Unannounced(current func() *state.State, key tsdb.Key) bool {
	drops := (*r.drops.Load())[key] // read before the state, so that a concurrent update is not mistaken for a loss
	return drops != nil && !state.CoversDrops(current().TenantWithData(key.Tenant).GetDrops(), drops)
}

// missingFrom returns the recorded drops that st lacks.
func (r *DropRecord) missingFrom(st *state.State) (lost []*clusterpb.TenantDrops) {
	for key, drops := range *r.drops.Load() {
		if t := st.TenantWithData(key.Tenant); t.GetIncarnation() == key.Incarnation && !state.CoversDrops(t.GetDrops(), drops) {
			lost = append(lost, &clusterpb.TenantDrops{Tenant: key.Tenant, Incarnation: key.Incarnation, Drops: drops})
		}
	}
	return lost
}

// update adds the drops in st to the record, removes tenants that no longer exist, and saves the record
// if it has changed.
func (r *DropRecord) update(st *state.State) error {
	if st.Revision() != r.revision {
		old := *r.drops.Load()
		next := maps.Clone(old)
		maps.DeleteFunc(next, func(key tsdb.Key, _ *clusterpb.Drops) bool {
			return st.Revision() >= key.Incarnation && st.TenantWithData(key.Tenant).GetIncarnation() != key.Incarnation
		})
		r.unsaved = r.unsaved || len(next) < len(old)
		st.WalkTenantsWithData(func(t *clusterpb.Tenant) {
			if key := (tsdb.Key{Tenant: t.GetId(), Incarnation: t.GetIncarnation()}); !state.CoversDrops(next[key], t.GetDrops()) {
				next[key], r.unsaved = state.MergeDrops(next[key], t.GetDrops()), true
			}
		})
		r.drops.Store(&next)
		r.revision = st.Revision()
	}
	if !r.unsaved {
		return nil
	}
	saved := map[string]savedDrops{}
	for key, d := range *r.drops.Load() {
		saved[key.String()] = savedDrops{d.GetBeforeMs(), d.GetDiscardedBeforeMs(), d.GetEarlyMs()}
	}
	err := durable.WriteJSON(r.path, saved)
	r.unsaved = err != nil
	return err
}
