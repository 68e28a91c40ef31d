package state

import (
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// RulesAlsoField is the tenant field that lists the other tenants that a tenant's rules read.
const RulesAlsoField = "rules.also"

// RulesAlso returns the sorted IDs of the other tenants that a tenant's rules read, or only AllTenants. The listed
// tenants need not exist, and t may be nil.
func RulesAlso(t *clusterpb.Tenant) []string {
	return slices.DeleteFunc(slices.Clone(t.GetSpec().GetRules().GetAlso()), func(id string) bool { return id == t.GetId() })
}

// RulesRead reports whether a tenant's rules read the tenant with the given ID.
func RulesRead(t *clusterpb.Tenant, id string) bool {
	also := t.GetSpec().GetRules().GetAlso()
	return id == t.GetId() || slices.Contains(also, AllTenants) || slices.Contains(also, id)
}

// RulesToken returns a token that covers the tenants that a tenant's rules read in st. It has no ID and no hash.
func RulesToken(st *State, t *clusterpb.Tenant) *clusterpb.TenantToken {
	token := &clusterpb.TenantToken{}
	for _, id := range RulesAlso(t) {
		token.Also = append(token.Also, &clusterpb.CoveredTenant{Id: id, Incarnation: st.Tenant(id).GetIncarnation()})
	}
	return token
}

func checkRulesAlso(field string, ids []string) *clusterpb.Refusal {
	switch {
	case len(ids) == 0:
		return nil
	case field != RulesAlsoField:
		return Invalid(field, "%s would let every tenant's rules read other tenants: set it in each tenant", field)
	case len(ids) > maxCoveredTenants:
		return Invalid(field, "%s has %d tenants: want at most %d, or *", field, len(ids), maxCoveredTenants)
	case slices.Contains(ids, AllTenants):
		return checkAllStandsAlone(field, ids)
	}
	for i, id := range ids {
		if r := checkTenantID(field, id); r != nil {
			return r
		}
		if i > 0 && ids[i-1] >= id {
			return Invalid(field, "%s: tenant %s is repeated or out of order", field, id)
		}
	}
	return nil
}
