package state

import (
	"math"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A tenant token belongs to one tenant, its owner, and may also cover other tenants.

// maxCoveredTenants limits the tenants that a token covers besides its owner. One write may contain 1,000 tenants.
const maxCoveredTenants = 999

// AllTenants stands for all current and future tenants, as the only entry of a token's other tenants or of rules.also.
const AllTenants = "*"

// ExpandTenants returns the IDs of all existing tenants if a list has AllTenants, and otherwise the list.
func ExpandTenants(st *State, ids []string) (expanded []string) {
	if !slices.Contains(ids, AllTenants) {
		return ids
	}
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		expanded = append(expanded, t.GetId())
		return true
	})
	return expanded
}

// CoversAll reports whether a token, which may be nil, covers AllTenants. A restore can withdraw that with noIncarnation.
func CoversAll(t *clusterpb.TenantToken) bool {
	also := t.GetAlso()
	return len(also) == 1 && also[0].GetId() == AllTenants && also[0].GetIncarnation() != noIncarnation
}

// CoversOthers reports whether a token was created for several tenants. The token may be nil.
func CoversOthers(t *clusterpb.TenantToken) bool { return len(t.GetAlso()) > 0 }

// AlsoCovers reports whether a token covers a tenant that is not its owner. Both may be nil.
func AlsoCovers(token *clusterpb.TenantToken, t *clusterpb.Tenant) bool {
	if CoversAll(token) {
		return t != nil
	}
	i, found := slices.BinarySearchFunc(token.GetAlso(), t.GetId(), func(c *clusterpb.CoveredTenant, id string) int {
		return strings.Compare(c.GetId(), id)
	})
	return found && token.GetAlso()[i].GetIncarnation() == t.GetIncarnation()
}

// AlsoCovered returns the sorted IDs of the existing tenants that a token covers besides its owner, or only AllTenants.
func AlsoCovered(st *State, token *clusterpb.TenantToken) (ids []string) {
	if CoversAll(token) {
		return []string{AllTenants}
	}
	for _, c := range token.GetAlso() {
		if AlsoCovers(token, st.Tenant(c.GetId())) {
			ids = append(ids, c.GetId())
		}
	}
	return ids
}

// TenantToken returns a tenant's token with the given ID, or nil.
func TenantToken(t *clusterpb.Tenant, id string) *clusterpb.TenantToken {
	if i := slices.IndexFunc(t.GetTokens(), hasID(id)); i >= 0 {
		return t.GetTokens()[i]
	}
	return nil
}

// bindCovered validates the other tenants of a new token, and returns their current incarnations.
func bindCovered(e *edit, owner string, token *clusterpb.TenantToken) (bound []*clusterpb.CoveredTenant, _ *clusterpb.Refusal) {
	if CoversOthers(token) && TokenChangesRules(token) {
		return nil, Invalid("also", "a token that changes rules covers only one tenant: create one for each tenant")
	}
	if n := len(token.GetAlso()); n > maxCoveredTenants {
		return nil, Invalid("also", "%d other tenants: want at most %d", n, maxCoveredTenants)
	}
	var ids []string
	for _, c := range token.GetAlso() {
		ids = append(ids, c.GetId())
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	if slices.Contains(ids, AllTenants) && e.next.Supports(SharedTenants) {
		return []*clusterpb.CoveredTenant{{Id: AllTenants}}, checkAllStandsAlone("also", ids)
	}
	for _, id := range ids {
		if r := checkTenantID("also", id); r != nil {
			return nil, r
		}
		t := e.next.Tenant(id)
		if t == nil {
			return nil, NotFound("there is no tenant %s: create it before the token", id)
		}
		if id != owner {
			bound = append(bound, &clusterpb.CoveredTenant{Id: id, Incarnation: t.GetIncarnation()})
		}
	}
	return bound, nil
}

// checkAllStandsAlone validates a list that contains AllTenants.
func checkAllStandsAlone(field string, ids []string) *clusterpb.Refusal {
	if len(ids) > 1 {
		return Invalid(field, "%s: * covers all tenants: omit the other IDs", field)
	}
	return nil
}

// checkWritesOnlyForItself refuses to delete or suspend a tenant if senders would then drop other tenants' samples.
func checkWritesOnlyForItself(e *edit, t *clusterpb.Tenant) *clusterpb.Refusal {
	for _, token := range t.GetTokens() {
		valid := !TokenExpired(token, e.timeMs)
		others := AlsoCovered(&e.next, token)
		if valid && TokenAllows(token, true) && len(others) > 0 {
			return Unsafe("id", "token %s of tenant %s also writes for %s, whose samples would be refused too: give its senders a token of another tenant, then run `muster tenant token revoke %s %s`",
				token.GetId(), t.GetId(), ShortList(others), t.GetId(), token.GetId())
		}
	}
	return nil
}

// Incarnations in the tokens of a RestoreState command.
const (
	// createdByRestore stands for the incarnation of the tenants that the command creates.
	createdByRestore = 0
	noIncarnation    = math.MaxUint64
)

// restoredTokens returns the tokens of a snapshot's tenant for a RestoreState command. A restored token covers the
// tenants that are restored together with it and, unless keepAccess is set, the tenants that are still the same.
// keepAccess also withdraws AllTenants.
func restoredTokens(live, file *State, t *clusterpb.Tenant, keepAccess bool) []*clusterpb.TenantToken {
	tokens := slices.Clone(t.GetTokens())
	for i, token := range t.GetTokens() {
		if !CoversOthers(token) {
			continue
		}
		if current := TenantToken(live.TenantWithData(t.GetId()), token.GetId()); sameToken(token)(current) && !recreates(live, file, t.GetId()) {
			tokens[i] = current
			continue
		}
		tokens[i] = copyOf(token)
		for _, c := range tokens[i].GetAlso() {
			was := file.TenantWithData(c.GetId())
			switch {
			case CoversAll(token) && !keepAccess:
			case !AlsoCovers(token, was):
				c.Incarnation = noIncarnation
			case recreates(live, file, c.GetId()):
				c.Incarnation = createdByRestore
			case keepAccess:
				c.Incarnation = noIncarnation
			case live.TenantWithData(c.GetId()).GetCreatedMs() != was.GetCreatedMs(): // another cluster may use the same incarnation
				c.Incarnation = noIncarnation
			}
		}
	}
	return tokens
}

// recreates reports whether a restore creates a new incarnation of a tenant.
func recreates(live, file *State, id string) bool {
	return file.Tenant(id) != nil && live.Tenant(id) == nil && !undeletes(live, file, id)
}

// bindRestored returns a copy of a token from a RestoreState command, with its final incarnations.
func bindRestored(e *edit, token *clusterpb.TenantToken) *clusterpb.TenantToken {
	token = copyOf(token)
	for _, c := range token.GetAlso() {
		if c.GetIncarnation() == createdByRestore {
			c.Incarnation = e.rev
		}
	}
	return token
}
