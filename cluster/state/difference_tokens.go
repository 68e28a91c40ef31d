package state

import (
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// continued returns the live or pruned tenant whose data a restore of the snapshot's tenant keeps, or nil.
func continued(live, file *State, id string) *clusterpb.Tenant {
	if recreates(live, file, id) {
		return nil
	}
	return live.TenantWithData(id)
}

// TokensAfterRestore returns the tokens that a snapshot's tenant gets, in the form of a RestoreState command. It also
// returns the snapshot's tokens for which the tenant has no room beside its newer tokens.
func TokensAfterRestore(live, file *State, id string, o RestoreOptions) (tokens, omitted []*clusterpb.TenantToken) {
	current := continued(live, file, id)
	if current != nil && o.KeepTokens {
		return current.GetTokens(), nil
	}
	saved := restoredTokens(live, file, file.Tenant(id), o.KeepTokens)
	tokens = slices.Clone(current.GetTokens())
	if o.Prune {
		tokens = slices.DeleteFunc(tokens, func(t *clusterpb.TenantToken) bool { return !slices.ContainsFunc(saved, sameToken(t)) })
	}
	for _, t := range saved {
		switch {
		case slices.ContainsFunc(tokens, hasID(t.GetId())), TokenExpired(t, o.NowMs):
		case len(tokens) >= live.maxTenantTokens():
			omitted = append(omitted, t)
		default:
			tokens = append(tokens, t)
		}
	}
	return tokens, omitted
}

// tenantTokens returns the tokens of a snapshot's tenant after the restore, and warns of each token that it adds or
// revokes.
func (d *Difference) tenantTokens(live, file *State, id string) []*clusterpb.TenantToken {
	before := continued(live, file, id).GetTokens()
	after, omitted := TokensAfterRestore(live, file, id, d.options)
	prevention := "--keep-tokens prevents that, and "
	if recreates(live, file, id) {
		prevention = ""
	}
	for _, t := range missingTokens(after, before) {
		d.warnf("token %s of tenant %s becomes valid again; %s`muster tenant token revoke %s %s` revokes it", TokenText(t), id, prevention, id, t.GetId())
	}
	for _, t := range missingTokens(before, after) {
		d.warnf("token %s of tenant %s is not in the snapshot and is revoked, so any client that still uses it gets 401; --keep-tokens prevents that", TokenText(t), id)
	}
	for _, t := range omitted {
		d.warnf("token %s of tenant %s is not restored, because the tenant has %d tokens", TokenText(t), id, live.maxTenantTokens())
	}
	if d.options.KeepTokens && recreates(live, file, id) {
		d.narrowedTokens(live, file, id)
	}
	return after
}

// narrowedTokens warns of the tokens of a recreated tenant that would also cover existing tenants without KeepTokens.
func (d *Difference) narrowedTokens(live, file *State, id string) {
	for _, t := range restoredTokens(live, file, file.Tenant(id), false) {
		var ids []string
		for _, c := range t.GetAlso() {
			if CoversAll(t) || AlsoCovers(t, live.TenantWithData(c.GetId())) {
				ids = append(ids, c.GetId())
			}
		}
		if len(ids) > 0 && !TokenExpired(t, d.options.NowMs) {
			d.warnf("token %s of tenant %s no longer covers %s; give its clients a token from `muster tenant token create %[2]s --also TENANTS`",
				TokenText(t), id, ShortList(ids))
		}
	}
}

// uncoveredTenants warns of the remaining tokens that covered a deleted tenant, which the restore creates anew.
func (d *Difference) uncoveredTenants(live, file *State) {
	live.WalkTenants("", func(owner *clusterpb.Tenant) bool {
		for _, t := range owner.GetTokens() {
			var ids []string
			for _, c := range t.GetAlso() {
				if recreates(live, file, c.GetId()) {
					ids = append(ids, c.GetId())
				}
			}
			isRevoked := d.options.Prune && !d.options.KeepTokens && file.TenantByToken(t.GetHash()) == nil
			if len(ids) > 0 && !isRevoked && !TokenExpired(t, d.options.NowMs) {
				d.warnf("token %s of tenant %s does not cover the new incarnation of %s; give its clients a token from `muster tenant token create %[2]s --also TENANTS`",
					TokenText(t), owner.GetId(), ShortList(ids))
			}
		}
		return true
	})
}

// missingTokens returns the tokens of a list that another list lacks.
func missingTokens(list, other []*clusterpb.TenantToken) []*clusterpb.TenantToken {
	return slices.DeleteFunc(slices.Clone(list), func(t *clusterpb.TenantToken) bool { return slices.ContainsFunc(other, sameToken(t)) })
}

func tokenChanges(before, after []*clusterpb.TenantToken) (w changeTexts) {
	if gone := missingTokens(before, after); len(gone) > 0 {
		w = append(w, fmt.Sprintf("%d tokens made since are revoked", len(gone)))
	}
	if back := missingTokens(after, before); len(back) > 0 {
		w = append(w, fmt.Sprintf("%d tokens revoked since are valid again", len(back)))
	}
	return w
}

func sameToken(t *clusterpb.TenantToken) func(*clusterpb.TenantToken) bool {
	return func(o *clusterpb.TenantToken) bool {
		return o.GetId() == t.GetId() && string(o.GetHash()) == string(t.GetHash())
	}
}

// operatorTokens restores the operators' tokens that were revoked after the snapshot. It never revokes a
// token, so that a restore cannot lock anyone out. Short-lived node tokens are skipped.
func (d *Difference) operatorTokens(live, file *State) {
	if d.options.KeepTokens {
		return
	}
	for _, t := range file.Tokens() {
		over := t.GetExpiresMs() != 0 && t.GetExpiresMs() <= d.options.NowMs
		if t.GetRole() == clusterpb.TokenRole_ROLE_NODE || over || live.Token(t.GetId()) != nil || live.TokenByHash(t.GetHash()) != nil {
			continue
		}
		d.change.Tokens = append(d.change.Tokens, t)
		d.add("token", "+", t.GetId(), roleText(t.GetRole())+", it was revoked since and is valid again")
		d.warnf("%s token %s becomes valid again; --keep-tokens prevents that, and `muster token revoke %[2]s` revokes it", roleText(t.GetRole()), t.GetId())
	}
}
