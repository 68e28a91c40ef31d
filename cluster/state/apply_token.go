package state

import (
	"bytes"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// maxTokens is the maximum number of node and user tokens.
	maxTokens = 10_000
	// maxTokenUses limits how many nodes may join with one token.
	maxTokenUses = 1000
)

func createToken(e *edit, c *clusterpb.CreateToken) (uint64, *clusterpb.Refusal) {
	id := c.GetToken().GetId()
	if r := e.expect("token", id, e.next.Token(id).GetVersion()); r != nil {
		return 0, r
	}
	if r := e.addToken(c.GetToken()); r != nil {
		return 0, r
	}
	e.setEvent("token created", id, "")
	return e.rev, nil
}

// addToken adds a token to the state. Only its hash is stored, never the secret.
func (e *edit) addToken(t *clusterpb.Token) *clusterpb.Refusal {
	if r := firstRefusal(checkName("id", "token id", t.GetId()), checkBytes("hash", t.GetHash(), hashLen)); r != nil {
		return r
	}
	_, taken := e.next.tokenHashes.Get(t.GetHash())
	switch {
	case roleText(t.GetRole()) == "":
		return Invalid("role", "role %d: want node, viewer, operator or admin", t.GetRole())
	case t.GetExpiresMs() < 0 || t.GetExpiresMs() > maxTime || t.GetExpiresMs() == 0 && t.GetRole() == clusterpb.TokenRole_ROLE_NODE:
		return Invalid("expires", "a token needs a time at which it expires; 0, never, is for people's tokens only")
	case t.GetExpiresMs() != 0 && t.GetExpiresMs() <= e.timeMs:
		return Invalid("expires", "the token would have expired already")
	case t.GetBoundName() != "" || len(t.GetBoundKeyHash()) > 0:
		return Invalid("bound_name", "a new token is bound to nobody: its first use binds it")
	case t.GetUses() > 0 && t.GetRole() != clusterpb.TokenRole_ROLE_NODE:
		return Invalid("uses", "only a node's token has a number of uses")
	case t.GetUses() > maxTokenUses:
		return Invalid("uses", "%d uses: want 1 to %d", t.GetUses(), maxTokenUses)
	case len(t.GetUsed()) > 0:
		return Invalid("used", "a new token was used by nobody")
	case taken || e.next.Token(t.GetId()) != nil:
		return Refuse(clusterpb.Refusal_EXISTS, "id", "token %s exists already", t.GetId())
	case e.next.tokens.Len() >= maxTokens:
		return LimitReached("id", "there are %d tokens: revoke some first", maxTokens)
	}
	e.setToken(&clusterpb.Token{
		Id: t.GetId(), Role: t.GetRole(), Hash: bytes.Clone(t.GetHash()),
		CreatedMs: e.timeMs, CreatedBy: e.requester(), ExpiresMs: t.GetExpiresMs(), Version: e.rev,
		Uses: t.GetUses(),
	})
	return nil
}

// bindToken restricts a join token to the name and key of the node that uses it.
func bindToken(e *edit, c *clusterpb.BindToken) (uint64, *clusterpb.Refusal) {
	t := e.next.Token(c.GetId())
	r := firstRefusal(
		checkName("name", "node name", c.GetName()),
		checkBytes("key_hash", c.GetKeyHash(), keyHashLen),
		e.expect("token", c.GetId(), t.GetVersion()),
	)
	if r != nil {
		return 0, r
	}
	if r := e.useToken(c.GetId(), c.GetName(), c.GetKeyHash()); r != nil {
		return 0, r
	}
	next := e.next.Token(c.GetId())
	if next.GetVersion() == e.rev {
		e.setEvent("token used", next.GetId(), "by "+c.GetName())
	}
	return next.GetVersion(), nil
}

// useToken validates the token of a joining node. The first use binds the token to the node's name
// and key; a multi-use token is bound to each node that uses it. The same node may reuse the token
// until it expires.
func (e *edit) useToken(id, name string, keyHash []byte) *clusterpb.Refusal {
	t := e.next.Token(id)
	denied := func(format string, args ...any) *clusterpb.Refusal {
		return Refuse(clusterpb.Refusal_DENIED, "token", format, args...)
	}
	switch {
	case t == nil:
		return denied("there is no token %s: it was revoked, or its time is over; `muster token create --role node` makes one", Quote(id))
	case t.GetRole() != clusterpb.TokenRole_ROLE_NODE:
		return denied("token %s is a person's, not a node's: `muster token create --role node` makes one", t.GetId())
	case t.GetExpiresMs() <= e.timeMs:
		return denied("token %s has expired: `muster token create --role node` makes another", t.GetId())
	case t.GetUses() > 0:
		return e.countUse(t, &clusterpb.TokenUse{Name: name, KeyHash: keyHash})
	case t.GetBoundName() == name && bytes.Equal(t.GetBoundKeyHash(), keyHash):
		return nil
	case t.GetBoundName() != "":
		return denied("token %s was used by %s, with its key: each node needs a token of its own", t.GetId(), t.GetBoundName())
	}
	next := copyOf(t)
	next.BoundName, next.BoundKeyHash, next.Version = name, bytes.Clone(keyHash), e.rev
	e.setToken(next)
	return nil
}

// countUse records a node's use of a multi-use token, unless that node has used it before.
func (e *edit) countUse(t *clusterpb.Token, by *clusterpb.TokenUse) *clusterpb.Refusal {
	same := func(u *clusterpb.TokenUse) bool {
		return u.GetName() == by.GetName() && bytes.Equal(u.GetKeyHash(), by.GetKeyHash())
	}
	switch {
	case slices.ContainsFunc(t.GetUsed(), same):
		return nil
	case len(t.GetUsed()) >= int(t.GetUses()):
		return Refuse(clusterpb.Refusal_DENIED, "token", "token %s was for %s, and that many have used it: `muster token create --role node` makes another",
			t.GetId(), Plural(int(t.GetUses()), "node"))
	}
	next := copyOf(t)
	next.Used = append(next.Used, &clusterpb.TokenUse{Name: by.GetName(), KeyHash: bytes.Clone(by.GetKeyHash())})
	next.Version = e.rev
	e.setToken(next)
	return nil
}

func revokeToken(e *edit, c *clusterpb.RevokeToken) (uint64, *clusterpb.Refusal) {
	t := e.next.Token(c.GetId())
	if r := e.expect("token", c.GetId(), t.GetVersion()); r != nil {
		return 0, r
	}
	if t == nil {
		return 0, NotFound("there is no token %s", Quote(c.GetId()))
	}
	e.dropToken(t)
	e.addFieldChanges("token", t.GetId(), tokenEventFields(t), nil)
	e.setEvent("token revoked", t.GetId(), "")
	return 0, nil
}

func (e *edit) setToken(t *clusterpb.Token) {
	e.addFieldChanges("token", t.GetId(), tokenEventFields(e.next.Token(t.GetId())), tokenEventFields(t))
	e.next.tokens = insert(e, e.next.tokens, []byte(t.GetId()), kindToken, t)
	e.next.tokenHashes, _, _ = e.next.tokenHashes.Insert(t.GetHash(), t.GetId())
	e.changed.Tokens = true
}

func (e *edit) dropToken(t *clusterpb.Token) {
	e.next.tokens = remove(e, e.next.tokens, []byte(t.GetId()), kindToken)
	e.next.tokenHashes, _, _ = e.next.tokenHashes.Delete(t.GetHash())
	e.changed.Tokens = true
}

// roleText returns a role's name, or "" for an unknown role.
func roleText(r clusterpb.TokenRole) string {
	switch r {
	case clusterpb.TokenRole_ROLE_NODE:
		return "node"
	case clusterpb.TokenRole_ROLE_VIEWER:
		return "viewer"
	case clusterpb.TokenRole_ROLE_OPERATOR:
		return "operator"
	case clusterpb.TokenRole_ROLE_ADMIN:
		return "admin"
	default:
		return ""
	}
}

// maxTenantTokens returns the limit on the tokens of one tenant.
func (s *clusterFacts) maxTenantTokens() int {
	if s.Supports(SharedTenants) {
		return 1000 // a token for each machine
	}
	return 100
}

func createTenantToken(e *edit, c *clusterpb.CreateTenantToken) (uint64, *clusterpb.Refusal) {
	t, r := e.tenant("tenant", c.GetTenant())
	if r != nil {
		return 0, r
	}
	tok := c.GetToken()
	if r := firstRefusal(checkName("id", "token id", tok.GetId()), checkBytes("hash", tok.GetHash(), hashLen), checkExpiry(tok.GetExpiresMs(), e.timeMs), checkAccess(tok), checkTokenNames(tok), checkBinding(tok)); r != nil {
		return 0, r
	}
	if _, taken := e.next.tenantHashes.Get(tok.GetHash()); taken || slices.ContainsFunc(t.GetTokens(), hasID(tok.GetId())) {
		return 0, Refuse(clusterpb.Refusal_EXISTS, "id", "token %s exists already", tok.GetId())
	}
	if len(t.GetTokens()) >= e.next.maxTenantTokens() {
		return 0, LimitReached("tenant", "tenant %s has %d tokens: revoke one first", t.GetId(), e.next.maxTenantTokens())
	}
	also, r := bindCovered(e, t.GetId(), tok)
	if r != nil {
		return 0, r
	}
	next := copyOf(t)
	next.Tokens = append(next.Tokens, &clusterpb.TenantToken{
		Id: tok.GetId(), Hash: bytes.Clone(tok.GetHash()), CreatedMs: e.timeMs, ExpiresMs: tok.GetExpiresMs(), CreatedBy: e.requester(),
		Access: tok.GetAccess(), Also: also, Name: tok.GetName(), Replaces: tok.GetReplaces(),
		Labels: copyOf(tok).GetLabels(), Match: tok.GetMatch(),
	})
	next.Version = e.rev
	e.setTenant(next)
	e.next.tenantHashes, _, _ = e.next.tenantHashes.Insert(bytes.Clone(tok.GetHash()), t.GetId())
	detail := TokenText(tok)
	if TokenChangesRules(tok) {
		detail += ", reads and changes rules"
	} else if isRestricted(tok) {
		detail += ", " + AccessText(tok.GetAccess()) + "-only"
	}
	if len(also) > 0 {
		detail += ", also for " + ShortList(AlsoCovered(&e.next, TenantToken(next, tok.GetId())))
	}
	if tok.GetReplaces() != "" {
		detail += ", replaces " + tok.GetReplaces()
	}
	e.setEvent("tenant token created", t.GetId(), detail+bindingText(tok))
	return e.rev, nil
}

// checkTokenNames validates the optional fields of the feature NamedTokens.
func checkTokenNames(t *clusterpb.TenantToken) *clusterpb.Refusal {
	if t.GetName() != "" && !ValidName(t.GetName()) {
		return checkName("name", "token name", t.GetName())
	}
	if t.GetReplaces() != "" {
		return checkName("replaces", "token id", t.GetReplaces())
	}
	return nil
}

func checkAccess(t *clusterpb.TenantToken) *clusterpb.Refusal {
	if AccessText(t.GetAccess()) == "" {
		return Invalid("access", "access %d: want read, write or read-write", t.GetAccess())
	}
	return nil
}

func revokeTenantToken(e *edit, c *clusterpb.RevokeTenantToken) (uint64, *clusterpb.Refusal) {
	t, r := e.tenant("tenant", c.GetTenant())
	if r != nil {
		return 0, r
	}
	i := slices.IndexFunc(t.GetTokens(), hasID(c.GetId()))
	if i < 0 {
		return 0, NotFound("tenant %s has no token %s", t.GetId(), Quote(c.GetId()))
	}
	next := copyOf(t)
	next.Tokens = slices.Delete(next.Tokens, i, i+1)
	next.Version = e.rev
	e.setTenant(next)
	e.next.tenantHashes, _, _ = e.next.tenantHashes.Delete(t.GetTokens()[i].GetHash())
	e.setEvent("tenant token revoked", t.GetId(), TokenText(t.GetTokens()[i]))
	return e.rev, nil
}

func hasID(id string) func(*clusterpb.TenantToken) bool {
	return func(t *clusterpb.TenantToken) bool { return t.GetId() == id }
}

// checkExpiry checks that an expiry time is in the future, or 0 for never.
func checkExpiry(ms, now int64) *clusterpb.Refusal {
	switch {
	case ms < 0 || ms > maxTime:
		return Invalid("expires", "the token's end %d is no time", ms)
	case ms != 0 && ms <= now:
		return Invalid("expires", "the token would have expired already")
	}
	return nil
}

// expireTenantTokens removes the tenant tokens that expired before the given time and returns their
// number.
func expireTenantTokens(e *edit, before int64) int {
	over := func(t *clusterpb.TenantToken) bool { return t.GetExpiresMs() != 0 && t.GetExpiresMs() < before }
	n := 0
	// Expiry is not an operator's change, so the tenants keep their versions.
	e.replaceTenants(func(t *clusterpb.Tenant) *clusterpb.Tenant {
		if !slices.ContainsFunc(t.GetTokens(), over) {
			return nil
		}
		for _, tok := range t.GetTokens() {
			if over(tok) {
				e.next.tenantHashes, _, _ = e.next.tenantHashes.Delete(tok.GetHash())
				n++
			}
		}
		next := copyOf(t)
		next.Tokens = slices.DeleteFunc(next.Tokens, over)
		return next
	})
	return n
}
