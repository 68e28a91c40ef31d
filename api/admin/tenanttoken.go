package admin

import (
	"cmp"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// tenantsWithToken returns the tenants that a valid token covers. If mustWrite is true, read-only tokens do not count.
func tenantsWithToken(st *state.State, now int64, mustWrite bool) map[string]bool {
	covered := map[string]bool{}
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		for _, token := range t.GetTokens() {
			if state.TokenExpired(token, now) || (mustWrite && !state.TokenAllows(token, true)) {
				continue
			}
			for _, id := range append(state.AlsoCovered(st, token), t.GetId()) {
				covered[id] = true
			}
		}
		return true
	})
	for _, id := range state.ExpandTenants(st, slices.Collect(maps.Keys(covered))) {
		covered[id] = true
	}
	return covered
}

// TenantTokens lists the tokens that cover a tenant.
type TenantTokens struct {
	// Tokens has only the tenant's own tokens, because scripts revoke all of them to cut off a tenant.
	Tokens []Token `json:"tokens"`
	// Covering has the tokens of other tenants.
	Covering []Token `json:"covering,omitempty"`
	// Missing names the members whose recent uses of the tokens are unknown.
	Missing []string `json:"missing,omitempty"`
}

// coveringTokens returns a tenant's own tokens, followed by the other tenants' tokens that cover it, and their owners.
func coveringTokens(st *state.State, t *clusterpb.Tenant) (tokens []*clusterpb.TenantToken, owners []*clusterpb.Tenant) {
	tokens = slices.Clone(t.GetTokens())
	owners = slices.Repeat([]*clusterpb.Tenant{t}, len(tokens))
	st.WalkTenants("", func(other *clusterpb.Tenant) bool {
		for _, token := range other.GetTokens() {
			if other != t && state.AlsoCovers(token, t) {
				tokens = append(tokens, token)
				owners = append(owners, other)
			}
		}
		return true
	})
	return tokens, owners
}

func (a *tenantAPI) tenantTokens(r *http.Request, st *state.State) (object, error) {
	t := st.Tenant(r.PathValue("id"))
	if t == nil {
		return object{}, notFound("there is no tenant %q", r.PathValue("id"))
	}
	tokens, owners := coveringTokens(st, t)
	list := TenantTokens{Tokens: []Token{}, Missing: a.cfg.TokenUses.Refresh(r.Context(), tokens...)}
	now := a.node.Time().UnixMilli()
	for i, token := range tokens {
		to := &list.Tokens
		if owners[i] != t {
			to = &list.Covering
		}
		*to = append(*to, Token{
			ID: token.GetId(), Name: token.GetName(), Tenant: owners[i].GetId(), Access: state.AccessText(token.GetAccess()), Also: state.AlsoCovered(st, token),
			Created: timeText(token.GetCreatedMs()), By: token.GetCreatedBy(), Expires: timeText(token.GetExpiresMs()),
			Expired:     state.TokenExpired(token, now),
			ExpiresSoon: a.cfg.TokenUses.ExpiresInUse(owners[i], token),
			ReplacedBy:  state.ReplacementOf(owners[i], token).GetId(),
			Binding:     bindingOf(token),
			LastUse:     lastUseOf(a.cfg.TokenUses.Of(token)),
		})
	}
	return object{list, t.GetVersion()}, nil
}

// tenantTokenRequest describes a new token.
type tenantTokenRequest struct {
	Name    string    `json:"name"`
	Expires *duration `json:"expires"`
	Access  *string   `json:"access"`
	Also    []string  `json:"also"`
	// Replaces is the ID or the name of the token from which the omitted fields are copied.
	Replaces string `json:"replaces"`
	// Labels and Match are nil if they are omitted.
	Labels map[string]string `json:"labels"`
	Match  *string           `json:"match"`
}

// NewTenantToken is the response to the creation of a tenant token. A dry run has only the Outcome, Replaces, Earlier
// and the warnings.
type NewTenantToken struct {
	ID     string `json:"id,omitempty"`
	Name   string `json:"name,omitempty"`
	Tenant string `json:"tenant,omitempty"`
	Access string `json:"access,omitempty"`
	Token  string `json:"token,omitempty"`
	// Expires is left out if the token never expires.
	Expires string   `json:"expires,omitempty"`
	Also    []string `json:"also,omitempty"`
	// Replaces is the ID of the rotated token, if it still has to be revoked.
	Replaces string `json:"replaces,omitempty"`
	// Earlier has the IDs of the other valid tokens from earlier rotations of the same token, oldest first.
	Earlier []string `json:"earlier,omitempty"`
	Binding
	FieldWarnings
	Outcome
}

func (a *tenantAPI) createTenantToken(r *http.Request) (change, error) {
	id := r.PathValue("id")
	var o tenantTokenRequest
	if err := decode(r, &o); err != nil {
		return change{}, err
	}
	if pki.ContainsToken(o.Name) {
		return change{}, bad("name", "the name contains a token, whose secret must not be stored: want a description, such as prometheus")
	}
	old, err := a.replacedToken(r, id, o.Replaces)
	if err != nil {
		return change{}, err
	}
	made, err := a.tokenFor(o, old)
	if err != nil {
		return change{}, err
	}
	token, err := pki.TokenFrom(pki.Fingerprint{}, a.secretReader(r))
	if err != nil {
		return change{}, err
	}
	made.Id = token.ID
	made.Hash = token.Hash()
	return change{
		command: &clusterpb.Command{Change: &clusterpb.Command_CreateTenantToken{CreateTenantToken: &clusterpb.CreateTenantToken{
			Tenant: id, Token: made,
		}}},
		current:      showTenant(id),
		secretStored: func(st *state.State) bool { return st.TenantByToken(token.Hash()) != nil },
		answer: func(out Outcome) any {
			st := a.node.State()
			replaces := state.TenantToken(st.Tenant(id), old.GetId()).GetId()
			earlier := a.earlierTokens(st.Tenant(id), old, token.ID)
			warnings := FieldWarnings{bindingWarnings(made)}
			if out.DryRun {
				return NewTenantToken{Replaces: replaces, Earlier: earlier, FieldWarnings: warnings, Outcome: out} // a dry run does not store the token, so do not return one
			}
			// A retried request returns the token from the first attempt, which expires earlier.
			stored := cmp.Or(state.TenantToken(st.Tenant(id), token.ID), made)
			return NewTenantToken{
				ID: token.ID, Name: stored.GetName(), Tenant: id, Access: state.AccessText(stored.GetAccess()), Token: token.Text(),
				Expires: timeText(stored.GetExpiresMs()), Also: state.AlsoCovered(st, stored), Replaces: replaces, Earlier: earlier, Outcome: out,
				Binding: bindingOf(stored), FieldWarnings: warnings,
			}
		},
	}, nil
}

// earlierTokens returns the value of NewTenantToken.Earlier. The replaced token may be nil.
func (a *tenantAPI) earlierTokens(t *clusterpb.Tenant, old *clusterpb.TenantToken, newID string) (ids []string) {
	if old == nil {
		return nil
	}
	for _, token := range a.cfg.TokenUses.Relatives(t, old) {
		if token.GetId() != newID {
			ids = append(ids, token.GetId())
		}
	}
	return ids
}

// tokenFor returns the requested token, without its ID and hash. The replaced token may be nil.
func (a *tenantAPI) tokenFor(o tenantTokenRequest, old *clusterpb.TenantToken) (*clusterpb.TenantToken, error) {
	st := a.node.State()
	made := &clusterpb.TenantToken{Name: cmp.Or(o.Name, old.GetName()), Access: old.GetAccess(), Replaces: old.GetId()}
	if o.Also == nil {
		o.Also = state.AlsoCovered(st, old)
	}
	for _, other := range o.Also {
		made.Also = append(made.Also, &clusterpb.CoveredTenant{Id: other})
	}
	if o.Access != nil {
		var ok bool
		if made.Access, ok = state.ParseAccess(*o.Access); !ok {
			return nil, bad("access", "access %q: want read, write, read-write or rules", shorten(*o.Access))
		}
	}
	if err := o.bind(st, made, old); err != nil {
		return nil, err
	}
	given, err := o.Expires.milliseconds("expires")
	if err != nil {
		return nil, err
	}
	life := old.GetExpiresMs() - old.GetCreatedMs()
	override(&life, given)
	if life > 0 {
		made.ExpiresMs = a.node.Time().UnixMilli() + life
	}
	return made, nil
}

// replacedToken returns a tenant's token by its ID, also after a recent removal, or by its name. It returns nil for "".
func (a *tenantAPI) replacedToken(r *http.Request, tenant, idOrName string) (none *clusterpb.TenantToken, _ error) {
	if idOrName == "" {
		return none, nil
	}
	if pki.ContainsToken(idOrName) {
		return nil, errSecretAsID()
	}
	st, err := a.stateFor(r)
	if err != nil {
		return nil, err
	}
	t := st.Tenant(tenant)
	if t == nil {
		return nil, notFound("there is no tenant %q", shorten(tenant))
	}
	if found := cmp.Or(state.TenantToken(t, idOrName), a.cfg.TokenUses.FindRemoved(t, idOrName)); found != nil {
		return found, nil
	}
	var named []string
	for _, token := range t.GetTokens() {
		if token.GetName() == idOrName && state.ReplacementOf(t, token) == nil {
			named = append(named, token.GetId())
		}
	}
	if len(named) == 1 {
		return state.TenantToken(t, named[0]), nil
	}
	if len(named) > 1 {
		return nil, bad("replaces", "%d tokens of tenant %s have the name %s: use one of the IDs %s", len(named), tenant, idOrName, strings.Join(named, ", "))
	}
	if err := checkOwner(st, tenant, idOrName, "rotate"); err != nil {
		return nil, err
	}
	p := notFound("tenant %s has no token %q", tenant, shorten(idOrName))
	p.Next = "`muster tenant token list " + tenant + "` shows what exists"
	return nil, p
}

// errSecretAsID refuses a whole token in place of its ID, before the secret reaches Raft or a message.
func errSecretAsID() error {
	return notFound("got a whole token: want its ID, which stands between its last two dots")
}

// checkOwner returns an error if a token in a tenant's list belongs to another tenant.
func checkOwner(st *state.State, tenant, idOrName, verb string) error {
	if state.TenantToken(st.Tenant(tenant), idOrName) != nil {
		return nil
	}
	tokens, owners := coveringTokens(st, st.Tenant(tenant))
	for i, token := range tokens {
		if owner := owners[i].GetId(); owner != tenant && (token.GetId() == idOrName || token.GetName() == idOrName) {
			p := notFound("token %s covers tenant %s, but belongs to tenant %s", state.TokenText(token), tenant, owner)
			p.Next = "`muster tenant token " + verb + " " + owner + " " + token.GetId() + "` acts for all its tenants"
			return p
		}
	}
	return nil
}
