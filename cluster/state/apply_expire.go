package state

import (
	"fmt"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// expire drops history that is older than the cutoff times in the leader's command.
func expire(e *edit, c *clusterpb.Expire) (uint64, *clusterpb.Refusal) {
	if r := firstRefusal(
		checkPast(e, "epochs_before", c.GetEpochsBeforeMs()),
		checkPast(e, "tombstones_before", c.GetTombstonesBeforeMs()),
		checkPast(e, "tokens_before", c.GetTokensBeforeMs()),
	); r != nil {
		return 0, r
	}
	epochs := expireEpochs(e, c.GetEpochsBeforeMs())
	routes := expireRoutes(e, c.GetEpochsBeforeMs())
	rings := expireRings(e, c.GetEpochsBeforeMs())
	tombstones := expireTombstones(e, c)
	tokens := expireTokens(e, c.GetTokensBeforeMs())
	tokens += expireTenantTokens(e, c.GetTokensBeforeMs())
	certificates := expireCertificates(e)
	expireRecoveries(e, c.GetEpochsBeforeMs())
	expireLosses(e, c.GetEpochsBeforeMs())
	endWindowPeriods(e, c.GetTombstonesThrough())
	if epochs+routes+rings+tombstones+tokens+certificates > 0 {
		e.setEvent("history expired", "", fmt.Sprintf("%d epochs, %d routes, %d deleted rings, %d tombstones, %d tokens, %d certificates",
			epochs, routes, rings, tombstones, tokens, certificates))
	}
	return 0, nil
}

// checkPast checks that a time is between 1970 and the command's time.
func checkPast(e *edit, field string, t int64) *clusterpb.Refusal {
	if t >= 0 && t <= e.timeMs {
		return nil
	}
	return Invalid(field, "%s %d lies outside of the time until now, %d", field, t, e.timeMs)
}

// Limits on the history kept for tenants with unlimited retention: ended epochs per ring, and
// former ring assignments per tenant.
const (
	maxEpochsForEver = 1 << 18
	maxRoutesForEver = 1000
)

// expireEpochs drops the epochs that were closed before the given time. It keeps the epochs of
// rings with an unlimited-retention tenant, whose samples stay on the stores that received them. If
// such a ring has too many epochs, they are dropped anyway and the ring records the cutoff time.
func expireEpochs(e *edit, before int64) int {
	n, forEver := 0, ringsForEver(e)
	for _, old := range e.next.AllRings() {
		if forEver[old.Spec.GetId()] && old.Table.Ended() <= maxEpochsForEver {
			continue
		}
		table := old.Table.Expire(before)
		if gone := old.Table.Ended() - table.Ended(); gone > 0 {
			spec := old.Spec
			if forEver[spec.GetId()] {
				spec = copyOf(spec)
				spec.ForgottenMs = before
			}
			e.setRing(&Ring{Spec: spec, Table: table})
			e.changed.Rings = true
			n += gone
		}
	}
	return n
}

// ringsForEver returns the IDs of the current and former rings of tenants with unlimited retention.
func ringsForEver(e *edit) map[uint64]bool {
	rings := map[uint64]bool{}
	e.next.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		if e.next.TenantConfig(t).Retention == 0 {
			rings[t.GetRoute().GetRing()] = true
			for _, r := range t.GetPastRoutes() {
				rings[r.GetRing()] = true
			}
		}
	})
	return rings
}

// expireRoutes drops tenants' former ring assignments that were closed to writes before the given
// time. Assignments that writes may still use are kept.
func expireRoutes(e *edit, before int64) int {
	n := 0
	e.replaceTenants(func(t *clusterpb.Tenant) *clusterpb.Tenant {
		forEver := e.next.TenantConfig(t).Retention == 0
		if forEver && len(t.GetPastRoutes()) <= maxRoutesForEver {
			return nil
		}
		var kept []*clusterpb.Route
		for _, r := range t.GetPastRoutes() {
			if r.GetClosed() == 0 || max(r.GetEndMs(), r.GetClosedMs()) >= before {
				kept = append(kept, r)
			}
		}
		if len(kept) == len(t.GetPastRoutes()) {
			return nil
		}
		n += len(t.GetPastRoutes()) - len(kept)
		next := copyOf(t)
		next.PastRoutes = kept
		if forEver {
			next.ForgottenMs = before
		}
		return next
	})
	return n
}

// expireRings drops deleted rings that have no epochs left and that no tenant's current or former
// ring assignment refers to.
func expireRings(e *edit, before int64) int {
	remembered := map[uint64]bool{}
	e.next.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		if e.next.Tenant(t.GetId()) == nil { // a deleted tenant is not reassigned, so even its current ring may have been deleted
			remembered[t.GetRoute().GetRing()] = true
		}
		for _, r := range t.GetPastRoutes() {
			remembered[r.GetRing()] = true
		}
	})
	n := 0
	for _, r := range e.next.AllRings() {
		if r.Deleted() && r.Spec.GetDeletedTimeMs() < before && r.Table.Ended() == 0 && !remembered[r.Spec.GetId()] {
			i, _ := findRing(e.next.rings, r.Spec.GetId())
			e.next.rings = withoutObjectAt(e.next.rings, i)
			e.next.objectsHash -= r.hash
			e.changed.Rings = true
			n++
		}
	}
	return n
}

// expireTombstones drops old tombstones once every member has seen the deletion. A member that
// missed the deletion would otherwise bring the tenant back.
func expireTombstones(e *edit, c *clusterpb.Expire) int {
	n := 0
	e.next.WalkTombstones(func(ts *clusterpb.Tombstone) bool {
		heard := c.TombstonesThrough == nil || ts.GetRevision() <= c.GetTombstonesThrough()
		if ts.GetTimeMs() < c.GetTombstonesBeforeMs() && heard && ts.GetKept() == nil {
			e.dropTombstone(ts)
			e.changed.touch(ts.GetTenant())
			n++
		}
		return true
	})
	return n
}

func expireTokens(e *edit, before int64) int {
	n := 0
	for _, t := range e.next.Tokens() {
		if t.GetExpiresMs() != 0 && t.GetExpiresMs() < before {
			e.dropToken(t)
			n++
		}
	}
	return n
}
