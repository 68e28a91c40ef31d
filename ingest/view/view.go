// Package view is what the write path has to know of the cluster. The state arrives as a View for each
// revision; the Fence holds the newest one, and knows which shares are still being stored by older ones.
package view

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/relabel"

	"github.com/muster-metrics/muster/proto/limits"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
	"github.com/muster-metrics/muster/ring"
)

// View is what the write path has to know of the cluster's state at one revision. Neither the
// View nor the results of its functions change, except those of NotReady, CutOff,
// Admit and ClockOffset. A request uses one View at a time.
type View struct {
	// Revision is the revision of the control state.
	Revision uint64
	// SlotsChanged is the newest revision at which a slot of an existing ring changed.
	SlotsChanged uint64
	// Self is the store of this node; 0 if the cluster does not know it.
	Self ring.Store
	// NotReady says why writes are refused now (503); "" means that they are accepted. It is
	// called for each write. nil means always "".
	NotReady func() string
	// CutOff reports whether this node hears no leader now. If a write lacks its quorum then, other nodes may
	// do better. nil means always false.
	CutOff func() bool
	// AutoCreate means that a write of an unknown tenant creates it.
	AutoCreate bool
	// NewTenant returns an unknown tenant as its first write would create it. If it is nil,
	// tenants are created before their writes are checked.
	NewTenant func(id string) Tenant
	// FloatsOnly means that a member may run a release that supports only float samples.
	// Everything else is then refused.
	FloatsOnly bool
	// RecordsFills means that every member records in the control state when it stores a standby's samples.
	RecordsFills bool
	// SplitLabel is the label that names the tenant of a series; "" if all series of a request
	// belong to one tenant.
	SplitLabel string
	// Admit returns an error if a request of one tenant may not write series of another one,
	// or of itself. nil allows everything. The error wraps ErrTenantRefused or ErrTenantName
	// if repeating does not help. Admit may know a newer state than this view.
	Admit func(ctx context.Context, from, id string) error
	// Tenant finds a tenant. It is called for each request and each share.
	Tenant func(id string) (Tenant, bool)
	// Ring finds a ring by id; nil if it does not exist.
	Ring func(id uint64) *Ring
	// Store returns the member that has a store.
	Store func(ring.Store) (StoreOwner, bool)
	// MaxSampleAge is how old acknowledged samples may be at a time, because reads look that far.
	// Config.AcceptSampleAge increases it. nil means that a tenant's OutOfOrderWindow is the limit.
	MaxSampleAge func(at time.Time) time.Duration
	// ClockOffset is the difference between the cluster's clock and this node's; nil means
	// none.
	ClockOffset func() time.Duration
}

// Tenant is what the write path has to know of a tenant.
type Tenant struct {
	// Incarnation is the revision at which the tenant was created; 0 if it does not exist yet.
	Incarnation uint64
	// Ring is the id of its ring; 0 if no ring claims it.
	Ring uint64
	// Routed is the revision at which its ring last changed.
	Routed uint64
	// Suspended refuses its writes.
	Suspended bool
	// OutOfOrderWindow is how old a sample may be; at least MinWindow.
	OutOfOrderWindow time.Duration
	// Backlog is how old a sample may be if that is more than OutOfOrderWindow, because
	// senders send what they kept during an outage. Retention limits it unless it is 0.
	Backlog   time.Duration
	Retention time.Duration
	// FutureWindow is how far ahead of the cluster's clock a sample may be.
	FutureWindow time.Duration
	// ZeroSamples means that start timestamps are stored as zero samples.
	ZeroSamples bool
	Limits      limits.Values
	// Relabel are the rules applied to its series before they are routed.
	Relabel []*relabel.Config
	// HA says how identical senders are told apart; nil if all copies are stored. Groups says who is preferred.
	HA     *sendergroup.Options
	Groups sendergroup.List
	// Unready says why its writes are refused for now (503); "" means that they are accepted.
	Unready string
}

// Knows reports whether a tenant exists.
func (v *View) Knows(tenant string) bool {
	_, ok := v.Tenant(tenant)
	return ok
}

// Relabels reports whether the series of a request may change their labels or their tenant.
func (v *View) Relabels(t Tenant) bool { return v.SplitLabel != "" || len(t.Relabel) > 0 }

// IsNew reports whether the tenant does not exist yet.
func (t Tenant) IsNew() bool { return t.Incarnation == 0 }

// Refuses says why no writes are accepted now; "": they are.
func (v *View) Refuses() string {
	if v.NotReady == nil {
		return ""
	}
	return v.NotReady()
}

// IsCutOff reports whether this node hears no leader now.
func (v *View) IsCutOff() bool { return v != nil && v.CutOff != nil && v.CutOff() }

// Refuses says why no write of the tenant is accepted; nil: they are.
func (t Tenant) Refuses(id string) error {
	switch {
	case t.Unready != "":
		return fmt.Errorf("tenant %q: %s", id, t.Unready)
	case t.Suspended: // authentication saw another state; the next request is decided there
		return fmt.Errorf("tenant %q is suspended", id)
	}
	return nil
}

// StoreOwner is the member that has a store.
type StoreOwner struct {
	// Node is the member's name.
	Node string
	// ID is the id of the store, made with its data directory.
	ID [16]byte
}

// Ring is a ring with what writes need precomputed. Keep it as long as the table is the same.
type Ring struct {
	ID    uint64
	Name  string
	Table *ring.Table

	// Whole is set if the same stores have every slot with the same quorum. Then series need
	// not be grouped by slot.
	Whole  ring.Set
	Quorum int
	Need   uint64 // newest change of any slot

	held atomic.Pointer[ring.Held] // slots of the store that asked last
}

// NewRing precomputes what writes need of a table.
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

// Moved is the newest revision at which a slot changed.
func (r *Ring) Moved() uint64 { return r.Need }

// HeldBy returns the slots of a store and caches them, because a node asks only for its own.
func (r *Ring) HeldBy(st ring.Store) *ring.Held {
	if h := r.held.Load(); h != nil && h.Store() == st {
		return h
	}
	h := r.Table.HeldBy(st)
	r.held.Store(&h)
	return &h
}

// Holding is what this node holds of a tenant in a view.
type Holding struct {
	ring.Holding
	TenantRing *Ring
}

// HoldsAllSlots reports whether this node holds every slot and none has changed since the
// sender looked. Then no slot has to be checked.
func (h *Holding) HoldsAllSlots(seen uint64) bool {
	return h.TenantRing.Whole.Has(h.Self) && h.TenantRing.Need <= seen
}

// Holding returns what this node holds of a tenant.
func (v *View) Holding(tenant string) Holding {
	h := Holding{Holding: ring.Holding{Self: v.Self, Revision: v.Revision}}
	t, ok := v.Tenant(tenant)
	if !ok {
		return h
	}
	h.Incarnation = t.Incarnation
	if r := v.Ring(t.Ring); r != nil && r.Table != nil {
		h.Ring, h.Routed, h.Table, h.TenantRing = t.Ring, t.Routed, r.Table, r
	}
	return h
}

// Claim returns what the share says about itself. Store stays 0 if it is meant for another
// store.
func (v *View) Claim(s *peerpb.Share) ring.Claim {
	c := ring.Claim{Incarnation: s.Incarnation, Ring: s.Ring, Seen: s.Seen, Need: s.Need}
	if self, ok := v.Store(v.Self); ok && v.Self != 0 && string(s.Store) == string(self.ID[:]) {
		c.Store = v.Self
	}
	return c
}
