package admin

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	"github.com/muster-metrics/muster/api/tokenuse"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Revocation is the response to the revocation of a token.
type Revocation struct {
	Outcome
	// ID and Use are omitted for join and operator tokens.
	ID  string      `json:"id,omitempty"`
	Use *RevokedUse `json:"use,omitempty"`
}

// RevokedUse describes the last use of a revoked tenant token.
type RevokedUse struct {
	LastUse
	// Writing is true if senders still write with the token. It is nil while that is undecided.
	Writing *bool `json:"writing,omitempty"`
	// Replacement is the token from a later rotation that was used last.
	Replacement *Replacement `json:"replacement,omitempty"`
	// Missing names the members whose recent uses of the token are unknown.
	Missing []string `json:"missing,omitempty"`
}

// Replacement describes the use of the token that replaces a revoked token.
type Replacement struct {
	ID string `json:"id"`
	// WroteSince and ReadSince are true if its last write or read is later than the revoked token's.
	WroteSince bool `json:"wrote_since"`
	ReadSince  bool `json:"read_since"`
}

func (a *tenantAPI) revokeTenantToken(r *http.Request) (change, error) {
	tenant, id := r.PathValue("id"), r.PathValue("tid")
	if pki.ContainsToken(id) {
		return change{}, errSecretAsID()
	}
	if state.TenantToken(a.node.State().Tenant(tenant), id) != nil {
		return a.revocation(r, tenant, id), nil
	}
	st, err := a.stateFor(r)
	if err != nil {
		return change{}, err
	}
	if t := st.Tenant(tenant); state.TenantToken(t, id) == nil {
		if named := namedTokens(t, id); len(named) > 0 {
			return a.revocationByName(r, st, named)
		}
	}
	if err := checkOwner(st, tenant, id, "revoke"); err != nil {
		return change{}, err
	}
	return a.revocation(r, tenant, id), nil
}

// revokeToken revokes a join, operator or tenant token.
func (a *credentialAPI) revokeToken(r *http.Request) (change, error) {
	id := r.PathValue("id")
	if pki.ContainsToken(id) {
		return change{}, errSecretAsID()
	}
	st := a.node.State()
	if st.Token(id) == nil && tenantOfToken(st, id) == "" {
		var err error
		if st, err = a.stateFor(r); err != nil {
			return change{}, err
		}
	}
	if tenant := tenantOfToken(st, id); tenant != "" {
		return a.revocation(r, tenant, id), nil
	}
	if lapsed := a.cfg.TokenUses.FindLapsed(st, id); lapsed != nil {
		return a.revocation(r, lapsed.Tenant, id), nil
	}
	var named []tokenuse.Owned
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		named = append(named, namedTokens(t, id)...)
		return true
	})
	if len(named) > 0 && st.Token(id) == nil {
		return a.revocationByName(r, st, named)
	}
	return change{
		command: &clusterpb.Command{Change: &clusterpb.Command_RevokeToken{RevokeToken: &clusterpb.RevokeToken{Id: id}}},
		current: showToken(id),
	}, nil
}

// namedTokens returns a tenant's own tokens with a name. The tenant may be nil.
func namedTokens(t *clusterpb.Tenant, name string) (named []tokenuse.Owned) {
	for _, token := range t.GetTokens() {
		if token.GetName() == name {
			named = append(named, tokenuse.Owned{Tenant: t.GetId(), Token: token})
		}
	}
	return named
}

// maxTokenChoices limits how many tokens the error about an ambiguous name lists.
const maxTokenChoices = 10

// revocationByName returns the revocation of the only token with a name, or an error that lists the tokens.
func (a *api) revocationByName(r *http.Request, st *state.State, named []tokenuse.Owned) (change, error) {
	if len(named) == 1 {
		return a.revocation(r, named[0].Tenant, named[0].Token.GetId()), nil
	}
	var choices []string
	for _, o := range named[:min(len(named), maxTokenChoices)] {
		facts := "tenant " + o.Tenant + ", created " + timeText(o.Token.GetCreatedMs())
		if next := state.ReplacementOf(st.Tenant(o.Tenant), o.Token); next != nil {
			facts += ", replaced by " + next.GetId()
		}
		choices = append(choices, o.Token.GetId()+" ("+facts+")")
	}
	return change{}, bad("id", "%d tokens have the name %s: use an ID, such as %s", len(named), named[0].Token.GetName(), strings.Join(choices, " or "))
}

// revocation returns the change that revokes a tenant's token. The members are asked for its last use afterwards, so
// that none of them can delay the revocation.
func (a *api) revocation(r *http.Request, tenant, id string) change {
	before := state.TenantToken(a.node.State().Tenant(tenant), id)
	var dismiss func()
	if lapsed := a.cfg.TokenUses.FindLapsed(a.node.State(), id); lapsed != nil && lapsed.Tenant == tenant {
		dismiss = func() { a.cfg.TokenUses.Dismiss(lapsed.Token) }
	}
	return change{
		local:   dismiss,
		command: &clusterpb.Command{Change: &clusterpb.Command_RevokeTenantToken{RevokeTenantToken: &clusterpb.RevokeTenantToken{Tenant: tenant, Id: id}}},
		current: showTenant(tenant),
		answer: func(out Outcome) any {
			t := a.node.State().Tenant(tenant)
			token := cmp.Or(before, state.TenantToken(t, id), a.cfg.TokenUses.FindRemoved(t, id))
			if token == nil {
				return Revocation{Outcome: out}
			}
			return Revocation{out, id, a.revokedUse(r.Context(), t, token)}
		},
	}
}

// revokedUse fetches the uses of a token and of its replacements from all members.
func (a *api) revokedUse(ctx context.Context, t *clusterpb.Tenant, token *clusterpb.TenantToken) *RevokedUse {
	uses := a.cfg.TokenUses
	var later []*clusterpb.TenantToken
	for _, other := range uses.Relatives(t, token) {
		if other.GetCreatedMs() >= token.GetCreatedMs() && other.GetId() != token.GetReplaces() {
			later = append(later, other)
		}
	}
	missing := uses.Refresh(ctx, append(later, token)...)
	var next *clusterpb.TenantToken
	for _, other := range later {
		if cmp.Or(cmp.Compare(uses.Of(other).Write, uses.Of(next).Write), cmp.Compare(uses.Of(other).Read, uses.Of(next).Read)) >= 0 {
			next = other
		}
	}
	own := uses.Of(token)
	writes := uses.WritesOf(token)
	activity := tokenuse.Idle
	if writes != nil && !state.TokenExpired(token, a.node.Time().UnixMilli()) {
		activity = tokenuse.ActivityOf(writes.Last, uses.WritesOf(next))
	}
	out := &RevokedUse{LastUse: lastUseOf(own), Missing: missing}
	if activity != tokenuse.Undecided {
		out.Writing = new(activity == tokenuse.Writing)
	}
	if next != nil {
		out.Replacement = &Replacement{ID: next.GetId(), WroteSince: uses.Of(next).Write > own.Write, ReadSince: uses.Of(next).Read > own.Read}
	}
	return out
}
