package state

import (
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// moveTenant atomically moves a tenant to another ring by transferring its name from the old ring's
// tenant list to the new ring's.
func moveTenant(e *edit, c *clusterpb.MoveTenant) (uint64, *clusterpb.Refusal) {
	t, r := e.tenant("id", c.GetTenant())
	if r != nil {
		return 0, r
	}
	to := e.next.Ring(c.GetRing())
	if to == nil {
		return 0, Invalid("ring", "there is no ring %s: `muster ring list` lists them", Quote(c.GetRing()))
	}
	from := e.next.RouteOf(t.GetId())
	if from == to {
		return t.GetVersion(), nil
	}
	if r := firstRefusal(releaseClaim(e, t.GetId(), to.Spec.GetName(), c.GetDeleteEmptied()), e.claim(t.GetId(), to), e.reroute()); r != nil {
		return 0, r
	}
	next := copyOf(e.next.Tenant(t.GetId()))
	next.Version = e.rev
	e.setTenant(next)
	e.changed.Rings = true
	detail := "to ring " + c.GetRing()
	if from != nil {
		detail = "from ring " + from.Spec.GetName() + " " + detail
	}
	if from != nil && e.next.Ring(from.Spec.GetName()) == nil {
		detail += ", the emptied ring is deleted"
	}
	e.setEvent("tenant moved", t.GetId(), detail)
	return e.rev, nil
}

// releaseClaim removes a tenant's name from the ring that lists it. A ring with an empty list would
// become the catch-all ring, so a ring that loses its last entry is deleted instead, provided that
// deleteEmptied is set.
func releaseClaim(e *edit, id, to string, deleteEmptied bool) *clusterpb.Refusal {
	own, pattern := e.next.ClaimOf(id)
	if own == nil || pattern != id {
		return nil
	}
	if len(own.Spec.GetTenants()) > 1 {
		rest := slices.DeleteFunc(slices.Clone(own.Spec.GetTenants()), func(p string) bool { return p == id })
		e.setClaims(own, rest)
		return nil
	}
	if !deleteEmptied {
		return Unsafe("delete_emptied", "%s is all that ring %s claims, and a ring that claims nobody takes every tenant that no other ring claims: `muster tenant set %s --ring %s --delete-emptied` deletes ring %s in the same step, or let it claim another tenant first",
			id, own.Spec.GetName(), id, to, own.Spec.GetName())
	}
	return e.endRing(own)
}

// claim adds a tenant's name to a ring's tenant list, unless the tenant is already assigned to that
// ring.
func (e *edit) claim(id string, to *Ring) *clusterpb.Refusal {
	by, pattern := e.next.ClaimOf(id)
	switch {
	case by == to:
		return nil
	case len(to.Spec.GetTenants()) == 0:
		return Unsafe("ring", "ring %s takes the tenants that no other ring claims, and ring %s claims %s by %s: change what that one claims, `muster ring set %s --tenants …`",
			to.Spec.GetName(), by.Spec.GetName(), id, pattern, by.Spec.GetName())
	case len(to.Spec.GetTenants()) >= maxPatterns:
		return LimitReached("ring", "ring %s has %d names and patterns: that is the most", to.Spec.GetName(), maxPatterns)
	}
	e.setClaims(to, append(slices.Clone(to.Spec.GetTenants()), id))
	return nil
}

func (e *edit) setClaims(r *Ring, tenants []string) {
	next := &Ring{Spec: copyOf(r.Spec), Table: r.Table}
	next.Spec.Tenants, next.Spec.Version = tenants, e.rev
	e.setRing(next)
}

// closeRoutes records that no new write can use the tenants' former assignments to a ring, for
// assignments that ended at or before a revision. The leader determines this from the revisions
// that members report in their heartbeats.
func closeRoutes(e *edit, c *clusterpb.CloseRoutes) (uint64, *clusterpb.Refusal) {
	old, r := e.ringByID(c.GetRing())
	if r != nil {
		return 0, r
	}
	closed := e.replaceTenants(func(t *clusterpb.Tenant) *clusterpb.Tenant {
		var next *clusterpb.Tenant
		for i, past := range t.GetPastRoutes() {
			if past.GetRing() != c.GetRing() || past.GetClosed() != 0 || past.GetTo() > c.GetThrough() {
				continue
			}
			if next == nil {
				next = copyOf(t)
			}
			// A new leader's clock may be behind the previous leader's.
			next.PastRoutes[i].Closed, next.PastRoutes[i].ClosedMs = e.rev, max(e.timeMs, past.GetEndMs())
		}
		return next
	})
	if closed > 0 {
		e.setEvent("routes closed", old.Spec.GetName(), fmt.Sprintf("of %d tenants", closed))
	}
	return old.Spec.GetVersion(), nil
}

// maxPastRoutes is the maximum number of former ring assignments per tenant.
const maxPastRoutes = 256

// reroute assigns every tenant to the ring whose tenant patterns now match it. Tenants keep a
// record of their former assignments, because reads must also query the former rings.
func (e *edit) reroute() *clusterpb.Refusal {
	var refusal *clusterpb.Refusal
	claims := e.next.claims()
	e.replaceTenants(func(t *clusterpb.Tenant) *clusterpb.Tenant {
		to := claims.find(t.GetId()).ring
		if refusal != nil || to == t.GetRoute().GetRing() {
			return nil
		}
		next := e.withRoute(t, to)
		if len(next.GetPastRoutes()) > maxPastRoutes {
			refusal = LimitReached("tenants", "tenant %s has changed its ring %d times within the time that reads may ask for: that is the most", t.GetId(), maxPastRoutes)
		}
		return next
	})
	return refusal
}

// withRoute returns a copy of the tenant that starts a new route on the given ring at this revision.
func (e *edit) withRoute(t *clusterpb.Tenant, to uint64) *clusterpb.Tenant {
	next := copyOf(t)
	if old := next.GetRoute(); old.GetRing() != 0 && old.GetFrom() != e.rev {
		old.To, old.EndMs = e.rev, e.timeMs
		next.PastRoutes = append(next.PastRoutes, old)
	}
	next.Route = &clusterpb.Route{Ring: to, From: e.rev, BeginMs: e.timeMs, Shards: t.GetRoute().GetShards()}
	return next
}

func ringID(r *Ring) uint64 {
	if r == nil {
		return 0
	}
	return r.Spec.GetId()
}
