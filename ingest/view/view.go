// Package view provides the cluster state that the write path needs, as one View per revision of
// the control state. The Fence holds the newest View, and tracks the shares (per-replica parts of
// writes) that are still being stored under older views.
package view

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/limits"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
	"github.com/muster-metrics/muster/ring"
)

// View is the cluster state that the write path needs, at one revision. The View and the results of
// its functions are immutable, except for the results of NotReady, CutOff, Admit and ClockOffset. A
// request uses one View at a time.
type View struct {
	// Revision is the revision of the control state.
	Revision uint64
	// SlotsChanged is the newest revision at which a slot of an existing ring changed.
	SlotsChanged uint64
	// Self is the store of this node; 0 if the cluster does not know it.
	Self ring.Store
	// NotReady returns the reason why writes are currently refused (503), or "" if they are
	// accepted. It is called for each write. If it is nil, writes are always accepted.
	NotReady func() string
	// CutOff reports whether this node currently has no contact with a leader. If a write then
	// misses its quorum, it may succeed on another node. If CutOff is nil, the node is never cut
	// off.
	CutOff func() bool
	// AutoCreate is true if a write to an unknown tenant creates the tenant.
	AutoCreate bool
	// NewTenant returns the settings that an unknown tenant would get if a write created it. If it
	// is nil, tenants are created before their writes are validated.
	NewTenant func(id string) Tenant
	// SourceLabels is true if series get the labels that keep their sources apart: extra_label in all protocols, and the
	// attributes and temporality of OTLP. SourceLabelsFrom is when that began, in Unix milliseconds, or 0 for always.
	SourceLabels     bool
	SourceLabelsFrom int64
	// SplitLabel is the label that names the tenant of a series; "" if all series of a request
	// belong to one tenant.
	SplitLabel string
	// KeepsSplitLabel is true if series are stored with their SplitLabel.
	KeepsSplitLabel bool
	// Admit returns an error if a request sent by one tenant (from) may not write series to another
	// or the same tenant (id). If Admit is nil, all writes are allowed. The error wraps
	// ErrTenantRefused or ErrTenantName if a retry will not help. Admit may use a newer state than
	// this view.
	Admit func(ctx context.Context, from, id string) error
	// SharedSender reports whether SplitLabel may send the series of a request to other tenants, and returns the ID of
	// the request's token, if any. If it is nil, metadata is not assigned to the tenants of shared senders.
	SharedSender func(ctx context.Context, from string) (token string, shared bool)
	// BoundLabels returns the labels that the token of a request sets on each series. It may be nil.
	BoundLabels func(ctx context.Context) labels.Labels
	// Tenant looks up a tenant by ID. It is called for each request and each share.
	Tenant func(id string) (Tenant, bool)
	// Ring returns the ring with the given ID, or nil if it does not exist.
	Ring func(id uint64) *Ring
	// Store returns the member that owns a store.
	Store func(ring.Store) (StoreOwner, bool)
	// MaxSampleAge returns the maximum age of a sample that may be acknowledged at the given time.
	// Queries account for samples that arrive up to that late. Config.AcceptSampleAge increases it.
	// If it is nil, the tenant's OutOfOrderWindow is the limit.
	MaxSampleAge func(at time.Time) time.Duration
	// ClockOffset is the difference between the cluster's clock and this node's; nil means
	// none.
	ClockOffset func() time.Duration
}

// Tenant holds the settings of a tenant that the write path needs.
type Tenant struct {
	// Incarnation is the revision at which the tenant was created; 0 if it does not exist yet.
	Incarnation uint64
	// Ring is the ID of the tenant's ring; 0 if it is not assigned to any ring.
	Ring uint64
	// Shards is the number of the ring's slots that the tenant uses; 0 means all.
	Shards int
	// Routed is the revision at which the tenant's ring or its shards last changed.
	Routed uint64
	// FsyncFrom is the revision from which replicas fsync the tenant's samples; 0 if they do not.
	FsyncFrom uint64
	// DeletionsFrom is the revision of the last change to the deletions of series. A replica that has not seen a
	// deletion being forgotten would acknowledge samples in its range and discard them.
	DeletionsFrom uint64
	// FormerRoutes lists the rings and shards that the tenant used before, oldest first.
	FormerRoutes []*clusterpb.Route
	// Suspended is true if the tenant's writes are refused.
	Suspended bool
	// OutOfOrderWindow is how old a sample may be; at least MinWindow.
	OutOfOrderWindow time.Duration
	// Backlog is the maximum sample age if it exceeds OutOfOrderWindow. It lets senders deliver the
	// samples that they queued during an outage. A non-zero Retention caps it.
	Backlog   time.Duration
	Retention time.Duration
	// FutureWindow is how far ahead of the cluster's clock a sample may be.
	FutureWindow time.Duration
	// ZeroSamples is true if a series' start timestamp is stored as a sample with the value zero.
	ZeroSamples bool
	// Promoted lists the OTLP resource attributes that become labels.
	Promoted []string
	// PromoteScopes is true if OTLP scopes become labels.
	PromoteScopes bool
	Limits        limits.Values
	// Relabel holds the rules applied to the tenant's series before they are routed.
	Relabel []*relabel.Config
	// HA configures the deduplication of identical senders; nil disables it. Groups holds the
	// preferred sender of each group.
	HA     *sendergroup.Options
	Groups sendergroup.List
	// Unready is the reason why the tenant's writes are temporarily refused (503), or "" if they
	// are accepted.
	Unready string
}

// Knows reports whether a tenant exists.
func (v *View) Knows(tenant string) bool {
	_, ok := v.Tenant(tenant)
	return ok
}

// Relabels reports whether the series of a request may change their labels or their tenant.
func (v *View) Relabels(t Tenant) bool { return v.SplitLabel != "" || len(t.Relabel) > 0 }

// RenamingTime is how long a series can stay in the head after its last sample.
const RenamingTime = 3 * time.Hour

// Renames reports whether series may still be active under their labels from before SourceLabelsFrom. The argument is
// this node's time.
func (v *View) Renames(now time.Time) bool {
	return v.SourceLabelsFrom != 0 && v.Now(now).Sub(time.UnixMilli(v.SourceLabelsFrom)) < RenamingTime
}

// Need returns the revision that a replica must have seen to store the tenant's samples.
func (t Tenant) Need() uint64 { return max(t.Incarnation, t.Routed, t.FsyncFrom, t.DeletionsFrom) }

// IsNew reports whether the tenant does not exist yet.
func (t Tenant) IsNew() bool { return t.Incarnation == 0 }

// Refuses returns the reason why this node currently refuses all writes, or "" if it accepts them.
func (v *View) Refuses() string {
	if v.NotReady == nil {
		return ""
	}
	return v.NotReady()
}

// IsCutOff reports whether this node currently has no contact with a leader.
func (v *View) IsCutOff() bool { return v != nil && v.CutOff != nil && v.CutOff() }

// Refuses returns an error if the tenant's writes are currently refused.
func (t Tenant) Refuses(id string) error {
	switch {
	case t.Unready != "":
		return fmt.Errorf("tenant %q: %s", id, t.Unready)
	case t.Suspended: // suspended since authentication, so return a retryable error; the retry is authenticated again
		return fmt.Errorf("tenant %q is suspended", id)
	}
	return nil
}

// StoreOwner identifies the member that owns a store.
type StoreOwner struct {
	// Node is the member's name.
	Node string
	// ID is the store's ID, generated when its data directory was created.
	ID [16]byte
}

// Ring is a ring's slot table with values precomputed for routing writes. Reuse it as long as the
// table is unchanged.
type Ring struct {
	ID    uint64
	Name  string
	Table *ring.Table

	// Whole is the replica set that all slots have in common, if they all have the same replicas and
	// quorum, and is empty otherwise. If it is not empty, series need not be grouped by slot.
	Whole  ring.Set
	Quorum int
	Need   uint64 // revision of the newest change to any slot

	held  atomic.Pointer[ring.Held] // cached result of the last call of HeldBy
	parts sync.Map                  // cached results of View.RingOf, by table
}

// RingOf returns the slots that a tenant uses, as a ring of their own (see ring.Table.For), or nil if
// the tenant has no ring.
func (v *View) RingOf(id string, t Tenant) *Ring {
	r := v.Ring(t.Ring)
	if r == nil || r.Table == nil {
		return nil
	}
	table := r.Table.For(id, t.Shards)
	if table == r.Table {
		return r
	}
	part, ok := r.parts.Load(table)
	if !ok {
		part, _ = r.parts.LoadOrStore(table, NewRing(r.ID, r.Name, table))
	}
	r, _ = part.(*Ring)
	return r
}

// NewRing returns a Ring for a slot table, with its routing values precomputed.
func NewRing(id uint64, name string, table *ring.Table) *Ring {
	r := &Ring{ID: id, Name: name, Table: table}
	first, whole := table.At(0), true
	for i := range table.Slots() {
		s := table.At(i)
		whole = whole && s.Quorum == first.Quorum && s.Replicas.Same(first.Replicas)
		r.Need = max(r.Need, s.Changed)
	}
	if whole {
		r.Whole, r.Quorum = first.Replicas, first.Quorum
	}
	return r
}

// Moved returns the newest revision at which a slot changed.
func (r *Ring) Moved() uint64 { return r.Need }

// HeldBy returns the slots that a store holds. It caches only the last result, because a node only
// looks up its own store.
func (r *Ring) HeldBy(st ring.Store) *ring.Held {
	if h := r.held.Load(); h != nil && h.Store() == st {
		return h
	}
	h := r.Table.HeldBy(st)
	r.held.Store(&h)
	return &h
}

// Holding is the state against which this node checks a tenant's shares: the tenant's ring and its
// slot table, in one view of the cluster.
type Holding struct {
	ring.Holding
	TenantRing *Ring
}

// HoldsAllSlots reports whether this node holds every slot and no slot has changed since the given
// revision. In that case a share's series need not be checked slot by slot.
func (h *Holding) HoldsAllSlots(seen uint64) bool {
	return h.TenantRing.Whole.Has(h.Self) && h.TenantRing.Need <= seen
}

// Holding returns a description of which slots of a tenant's ring this node holds.
func (v *View) Holding(tenant string) Holding {
	h := Holding{Holding: ring.Holding{Self: v.Self, Revision: v.Revision}}
	t, ok := v.Tenant(tenant)
	if !ok {
		return h
	}
	h.Incarnation = t.Incarnation
	if r := v.RingOf(tenant, t); r != nil {
		h.Ring, h.Routed, h.Table, h.TenantRing = t.Ring, t.Routed, r.Table, r
	}
	return h
}

// Claim returns the routing information that a share declares. Claim.Store is 0 if the share is
// addressed to another store.
func (v *View) Claim(s *peerpb.Share) ring.Claim {
	c := ring.Claim{Incarnation: s.Incarnation, Ring: s.Ring, Seen: s.Seen, Need: s.Need}
	if self, ok := v.Store(v.Self); ok && v.Self != 0 && string(s.Store) == string(self.ID[:]) {
		c.Store = v.Self
	}
	return c
}
