package admin

import (
	"cmp"
	"net/http"
	"time"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// tenantsWithToken returns the tenants that a valid token covers. If mustWrite is true, read-only tokens do not count.
func tenantsWithToken(st *state.State, now int64, mustWrite bool) map[string]bool {
	covered := map[string]bool{}
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		for _, token := range t.GetTokens() {
			expired := token.GetExpiresMs() != 0 && token.GetExpiresMs() <= now
			if expired || (mustWrite && !state.TokenAllows(token, true)) {
				continue
			}
			for _, id := range append(state.AlsoCovered(st, token), t.GetId()) {
				covered[id] = true
			}
		}
		return true
	})
	return covered
}

func (a *tenantAPI) tenantTokens(r *http.Request, st *state.State) (object, error) {
	t := st.Tenant(r.PathValue("id"))
	if t == nil {
		return object{}, notFound("there is no tenant %q", r.PathValue("id"))
	}
	o, err := listOf("tokens", t.GetTokens(), func(token *clusterpb.TenantToken) object {
		return object{body: Token{
			ID: token.GetId(), Tenant: t.GetId(), Access: state.AccessText(token.GetAccess()), Also: state.AlsoCovered(st, token),
			Created: timeText(token.GetCreatedMs()), By: token.GetCreatedBy(), Expires: timeText(token.GetExpiresMs()),
			Expired: token.GetExpiresMs() != 0 && token.GetExpiresMs() <= time.Now().UnixMilli(),
		}}
	})
	o.version = t.GetVersion()
	return o, err
}

func (a *tenantAPI) createTenantToken(r *http.Request) (change, error) {
	id := r.PathValue("id")
	var o struct {
		Expires *duration `json:"expires"`
		Access  *string   `json:"access"`
		Also    []string  `json:"also"`
	}
	if err := decode(r, &o); err != nil {
		return change{}, err
	}
	life, err := o.Expires.milliseconds("expires")
	if err != nil {
		return change{}, err
	}
	token, err := pki.TokenFrom(pki.Fingerprint{}, a.secretReader(r))
	if err != nil {
		return change{}, err
	}
	made := &clusterpb.TenantToken{Id: token.ID, Hash: token.Hash()}
	for _, other := range o.Also {
		made.Also = append(made.Also, &clusterpb.CoveredTenant{Id: other})
	}
	if o.Access != nil {
		var ok bool
		if made.Access, ok = state.ParseAccess(*o.Access); !ok {
			return change{}, bad("access", "access %q: want read, write, read-write or rules", shorten(*o.Access))
		}
	}
	if life != nil && *life > 0 {
		made.ExpiresMs = a.node.Time().UnixMilli() + *life
	}
	return change{
		command: &clusterpb.Command{Change: &clusterpb.Command_CreateTenantToken{CreateTenantToken: &clusterpb.CreateTenantToken{
			Tenant: id, Token: made,
		}}},
		current:      showTenant(id),
		secretStored: func(st *state.State) bool { return st.TenantByToken(token.Hash()) != nil },
		answer: func(out Outcome) any {
			if out.DryRun {
				return out // a dry run does not store the token, so do not return one
			}
			// A retried request returns the token from the first attempt, which expires earlier.
			st := a.node.State()
			stored := cmp.Or(state.TenantToken(st.Tenant(id), token.ID), made)
			return struct {
				ID     string `json:"id"`
				Tenant string `json:"tenant"`
				Access string `json:"access"`
				Token  string `json:"token"`
				// Expires is left out if the token never expires.
				Expires string   `json:"expires,omitempty"`
				Also    []string `json:"also,omitempty"`
				Outcome
			}{token.ID, id, state.AccessText(stored.GetAccess()), token.Text(), timeText(stored.GetExpiresMs()), state.AlsoCovered(st, stored), out}
		},
	}, nil
}

func (a *tenantAPI) revokeTenantToken(r *http.Request) (change, error) {
	id := r.PathValue("id")
	return change{
		command: &clusterpb.Command{Change: &clusterpb.Command_RevokeTenantToken{RevokeTenantToken: &clusterpb.RevokeTenantToken{
			Tenant: id, Id: r.PathValue("tid"),
		}}},
		current: showTenant(id),
	}, nil
}
