package state

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// restoreState atomically restores objects from a snapshot. Each live object must still have the
// version that it had when it was compared with the snapshot.
func restoreState(e *edit, c *clusterpb.RestoreState) (uint64, *clusterpb.Refusal) {
	if c.GetSettings() != nil {
		if v := e.next.settings.GetVersion(); v != c.GetSettingsVersion() {
			return 0, refuseStaleVersion("settings", "", v)
		}
		if _, r := putSettings(e, &clusterpb.PutSettings{Settings: c.GetSettings()}); r != nil {
			return 0, r
		}
	}
	if r := restoreRings(e, c.GetRings()); r != nil {
		return 0, r
	}
	ruleBytes := e.next.ruleBytes
	for _, t := range c.GetTenants() {
		if r := restoreTenant(e, t); r != nil {
			return 0, r
		}
	}
	if r := firstRefusal(checkAllTenantsClaimed(e, c.GetRings()), e.reroute(), checkClusterRules(ruleBytes, e.next.ruleBytes)); r != nil {
		return 0, r
	}
	for _, t := range c.GetTokens() {
		if r := e.addToken(t); r != nil {
			return 0, r
		}
	}
	settings := 0
	if c.GetSettings() != nil {
		settings = 1
	}
	e.setEvent("state restored", e.next.cluster.GetName(), fmt.Sprintf("%s: %d settings, %d rings, %d tenants, %d tokens",
		Truncate(c.GetSource(), 300), settings, len(c.GetRings()), len(c.GetTenants()), len(c.GetTokens())))
	return e.rev, nil
}

// checkAllTenantsClaimed refuses a change of several rings that would leave a tenant without a
// ring, if the tenant had one before.
func checkAllTenantsClaimed(e *edit, list []*clusterpb.RestoredRing) *clusterpb.Refusal {
	if len(list) == 0 {
		return nil
	}
	return checkTenantsClaimed(e, e.next.AllRings()...)
}

// refuseStaleVersion returns the refusal for an object that changed after the caller compared it
// with the desired state. The caller must compare again.
func refuseStaleVersion(what, name string, version uint64) *clusterpb.Refusal {
	return Refuse(clusterpb.Refusal_CONFLICT_VERSION, "version", "%s %s was changed meanwhile, it has version %d: compare again", what, Quote(name), version)
}

// restoreRings creates, replaces and deletes several rings. Their tenant patterns are checked only
// after all changes are applied.
func restoreRings(e *edit, list []*clusterpb.RestoredRing) *clusterpb.Refusal {
	for _, rr := range list {
		put := rr.GetRing()
		old := e.next.Ring(put.GetName())
		if v := ringVersion(old); v != rr.GetVersion() {
			return refuseStaleVersion("ring", put.GetName(), v)
		}
		if rr.GetDelete() {
			if old == nil {
				return NotFound("there is no ring %s", Quote(put.GetName()))
			}
			if r := e.endRing(old); r != nil {
				return r
			}
		}
	}
	for _, rr := range list {
		if rr.GetDelete() {
			continue
		}
		put := rr.GetRing()
		if r := e.next.checkRing(put); r != nil {
			return r
		}
		if r := createOrReplaceRing(e, put); r != nil {
			return r
		}
	}
	if len(list) == 0 {
		return nil
	}
	e.changed.Rings = true
	for _, r := range e.next.Rings() {
		if refusal := checkPatterns(e, &clusterpb.PutRing{Name: r.Spec.GetName(), Tenants: r.Spec.GetTenants()}); refusal != nil {
			return refusal
		}
	}
	return nil
}

// restoreTenant restores a tenant's status, settings, rules and tokens from a snapshot. A deleted tenant
// comes back as a new tenant with the same ID, without its samples, unless the command undeletes it.
func restoreTenant(e *edit, t *clusterpb.RestoredTenant) *clusterpb.Refusal {
	if r := checkTenantID("id", t.GetId()); r != nil {
		return r
	}
	old := e.next.Tenant(t.GetId())
	if v := old.GetVersion(); v != t.GetVersion() {
		return refuseStaleVersion("tenant", t.GetId(), v)
	}
	if t.GetDelete() {
		_, r := deleteTenant(e, &clusterpb.DeleteTenant{Id: t.GetId(), Pruned: t.GetPruned()})
		return r
	}
	if _, r := putTenant(e, &clusterpb.PutTenant{Id: t.GetId(), State: t.GetState(), Spec: t.GetSpec(), Undelete: t.GetUndelete()}); r != nil {
		return r
	}
	// limits.rules is not checked, because it may have been lowered before the snapshot was taken.
	if r := changeRuleFiles(e, t.GetId(), t.GetRules()); r != nil {
		return r
	}
	return restoreTenantTokens(e, t)
}

func restoreTenantTokens(e *edit, t *clusterpb.RestoredTenant) *clusterpb.Refusal {
	if limit := e.next.maxTenantTokens(); len(t.GetTokens()) > limit {
		return LimitReached("tokens", "tenant %s with %d tokens: at most %d", t.GetId(), len(t.GetTokens()), limit)
	}
	next := copyOf(e.next.Tenant(t.GetId()))
	for _, tok := range next.GetTokens() {
		e.next.tenantHashes, _, _ = e.next.tenantHashes.Delete(tok.GetHash())
	}
	next.Tokens = nil
	for _, tok := range t.GetTokens() {
		if r := firstRefusal(checkName("id", "token id", tok.GetId()), checkBytes("hash", tok.GetHash(), hashLen), checkAccess(tok), checkTokenNames(tok), checkBinding(tok)); r != nil {
			return r
		}
		if _, taken := e.next.tenantHashes.Get(tok.GetHash()); taken || slices.ContainsFunc(next.GetTokens(), hasID(tok.GetId())) {
			return Refuse(clusterpb.Refusal_EXISTS, "tokens", "token %s of tenant %s exists already", Quote(tok.GetId()), t.GetId())
		}
		next.Tokens = append(next.Tokens, bindRestored(e, tok))
		e.next.tenantHashes, _, _ = e.next.tenantHashes.Insert(bytes.Clone(tok.GetHash()), t.GetId())
	}
	e.setTenant(next)
	return nil
}
