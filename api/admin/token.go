package admin

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/tokenuse"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Token describes a tenant, join or operator token, without its secret.
type Token struct {
	ID      string `json:"id"`
	Tenant  string `json:"tenant,omitempty"`
	Access  string `json:"access,omitempty"` // read, write, read-write or rules; set only for tenant tokens
	Role    string `json:"role,omitempty"`   // Role, UsedBy and Version are not set for tenant tokens
	Created string `json:"created,omitempty"`
	By      string `json:"created_by,omitempty"`
	Expires string `json:"expires"` // empty if the token never expires
	Expired bool   `json:"expired,omitempty"`
	UsedBy  string `json:"used_by,omitempty"` // nodes that joined with this token
	// Uses is the number of nodes that a join token admits, and UsesLeft is the number remaining.
	Uses     int    `json:"uses,omitempty"`
	UsesLeft *int   `json:"uses_left,omitempty"`
	Version  uint64 `json:"version,omitempty"`
	// Also lists the existing tenants that a tenant token covers besides its owner, or only "*".
	Also []string `json:"also,omitempty"`
	// The remaining fields are also set only for tenant tokens.
	Name string `json:"name,omitempty"`
	// ExpiresSoon is true if the status warns of the token's expiry.
	ExpiresSoon bool   `json:"expires_soon,omitempty"`
	ReplacedBy  string `json:"replaced_by,omitempty"`
	Binding
	LastUse
}

// LastUse holds the times of a tenant token's last accepted requests. A time is omitted if no request is recorded.
type LastUse struct {
	LastUsed  string `json:"last_used,omitempty"` // the later of the other times
	LastRead  string `json:"last_read,omitempty"`
	LastWrite string `json:"last_write,omitempty"`
}

func lastUseOf(u tokenuse.Use) LastUse {
	return LastUse{timeText(int64(u.Last())), timeText(int64(u.Read)), timeText(int64(u.Write))}
}

var roles = map[clusterpb.TokenRole]string{
	clusterpb.TokenRole_ROLE_NODE:     "node",
	clusterpb.TokenRole_ROLE_VIEWER:   "viewer",
	clusterpb.TokenRole_ROLE_OPERATOR: "operator",
	clusterpb.TokenRole_ROLE_ADMIN:    "admin",
}

// nodeTokenLife is how long a join token is valid by default.
const nodeTokenLife = time.Hour

// timeText formats Unix milliseconds as RFC 3339. It returns "" for 0.
func timeText(ms int64) string {
	if ms == 0 {
		return ""
	}
	return time.UnixMilli(ms).UTC().Format(time.RFC3339)
}

func tokenOf(t *clusterpb.Token) object {
	o := Token{
		ID: t.GetId(), Role: roles[t.GetRole()], Created: timeText(t.GetCreatedMs()), By: t.GetCreatedBy(), Expires: timeText(t.GetExpiresMs()),
		Expired: t.GetExpiresMs() != 0 && t.GetExpiresMs() <= time.Now().UnixMilli(),
		Version: t.GetVersion(),
	}
	if t.GetRole() == clusterpb.TokenRole_ROLE_NODE {
		used := state.TokenUsers(t)
		left := max(1, int(t.GetUses())) - len(used)
		o.UsedBy, o.Uses, o.UsesLeft = strings.Join(used, ", "), left+len(used), &left
	}
	return object{o, t.GetVersion()}
}

func (a *credentialAPI) tokens(_ *http.Request, st *state.State) (object, error) {
	return listOf("tokens", st.Tokens(), tokenOf)
}

func showToken(id string) func(*state.State) (object, error) {
	return func(st *state.State) (object, error) {
		t := st.Token(id)
		if t == nil {
			return object{}, notFound("there is no token %q", id)
		}
		return tokenOf(t), nil
	}
}

func (a *credentialAPI) createToken(r *http.Request) (change, error) {
	var o struct {
		Role    string    `json:"role"`
		Expires *duration `json:"expires"`
		Uses    *uint32   `json:"uses"` // number of nodes that a join token admits; default 1
	}
	if err := decode(r, &o); err != nil {
		return change{}, err
	}
	token, err := a.newToken(r)
	if err != nil {
		return change{}, err
	}
	t := &clusterpb.Token{Id: token.ID, Hash: token.Hash()}
	for role, name := range roles {
		if name == o.Role {
			t.Role = role
		}
	}
	if t.GetRole() == clusterpb.TokenRole_TOKEN_ROLE_UNSPECIFIED {
		return change{}, bad("role", "role %q: want node, viewer, operator or admin", o.Role)
	}
	switch {
	case o.Uses == nil:
	case t.GetRole() != clusterpb.TokenRole_ROLE_NODE:
		return change{}, bad("uses", "uses applies only to tokens with the role node")
	case *o.Uses == 0:
		return change{}, bad("uses", "uses 0: want at least 1")
	case *o.Uses > 1: // the state stores 0 for a single-use token
		t.Uses = *o.Uses
	}
	life, err := o.Expires.milliseconds("expires")
	switch {
	case err != nil:
		return change{}, err
	case life != nil && *life > 0:
		t.ExpiresMs = a.node.Time().UnixMilli() + *life
	case t.GetRole() == clusterpb.TokenRole_ROLE_NODE:
		t.ExpiresMs = a.node.Time().Add(nodeTokenLife).UnixMilli()
	}
	return change{
		command:      &clusterpb.Command{Change: &clusterpb.Command_CreateToken{CreateToken: &clusterpb.CreateToken{Token: t}}},
		secretStored: func(st *state.State) bool { return st.TokenByHash(t.GetHash()) != nil },
		answer: func(out Outcome) any {
			if out.DryRun {
				return out // a dry run does not store the token, so do not return one
			}
			// A retried request returns the token from the first attempt, which expires earlier.
			stored := cmp.Or(a.node.State().TokenByHash(t.GetHash()), t)
			return struct {
				ID      string `json:"id"`
				Role    string `json:"role"`
				Token   string `json:"token"`
				Expires string `json:"expires"`
				Outcome
			}{t.GetId(), o.Role, token.Text(), timeText(stored.GetExpiresMs()), out}
		},
	}, nil
}

// newToken creates a token that embeds a CA fingerprint, so that its holder can verify the cluster.
// It uses the newest CA once every member has a certificate from that CA. Until then it uses the
// previous CA, to which both old and new certificates chain.
func (a *api) newToken(r *http.Request) (pki.Token, error) {
	c := a.node.State().Cluster()
	if c == nil {
		return pki.Token{}, state.ErrNoCluster
	}
	bundle, err := pki.ParseBundle(c.GetCaCertificates())
	if err != nil {
		return pki.Token{}, err
	}
	ca := bundle.Fingerprint()
	done := func() bool { return len(a.node.MembersWithoutNewCA()) == 0 }
	if len(bundle.Certificates()) > 1 {
		// Wait briefly for fresh reports: another node may already have told the operator that the
		// rotation is complete.
		limit, err := a.timeoutOf(r)
		if err != nil {
			return pki.Token{}, err
		}
		ctx, cancel := context.WithTimeout(r.Context(), limit/2) // leave half of the timeout for the commit
		defer cancel()
		pollReports(ctx, a.node, done)
	}
	if !done() {
		ca = bundle.OldestSigner()
	}
	return pki.TokenFrom(ca, a.secretReader(r))
}

// tenantOfToken returns the tenant that owns the token with this ID, or "" if it is not a tenant
// token.
func tenantOfToken(st *state.State, id string) (tenant string) {
	if st.Token(id) != nil {
		return ""
	}
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		if slices.ContainsFunc(t.GetTokens(), func(token *clusterpb.TenantToken) bool { return token.GetId() == id }) {
			tenant = t.GetId()
		}
		return tenant == ""
	})
	return tenant
}
