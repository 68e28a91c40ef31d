package state

import "github.com/muster-metrics/muster/proto/clusterpb"

// Token returns the node or user token with the given ID, or nil.
func (s *tokenSet) Token(id string) *clusterpb.Token {
	t, _ := s.tokens.Get([]byte(id))
	return t
}

// TokenByHash returns the token with the given SHA-256 hash, or nil. The caller must check its role
// and expiry.
func (s *tokenSet) TokenByHash(hash []byte) *clusterpb.Token {
	id, ok := s.tokenHashes.Get(hash)
	if !ok {
		return nil
	}
	return s.Token(id)
}

// Tokens returns all node and user tokens, sorted by ID.
func (s *tokenSet) Tokens() []*clusterpb.Token { return listFrom(s.tokens, nil) }

// TokenUsers returns the names of the nodes that joined with a token, in join order.
func TokenUsers(t *clusterpb.Token) []string {
	if t.GetBoundName() != "" {
		return []string{t.GetBoundName()}
	}
	var nodes []string
	for _, u := range t.GetUsed() {
		nodes = append(nodes, u.GetName())
	}
	return nodes
}

// accessNames holds the names that the CLI and the API use for a tenant token's access.
var accessNames = map[clusterpb.TokenAccess]string{
	clusterpb.TokenAccess_ACCESS_READ_WRITE: "read-write",
	clusterpb.TokenAccess_ACCESS_READ:       "read",
	clusterpb.TokenAccess_ACCESS_WRITE:      "write",
	clusterpb.TokenAccess_ACCESS_RULES:      "rules",
}

// AccessText returns the name of a tenant token's access, or "" if the value is unknown.
func AccessText(a clusterpb.TokenAccess) string { return accessNames[a] }

// ParseAccess is the inverse of AccessText.
func ParseAccess(text string) (a clusterpb.TokenAccess, ok bool) {
	for a, name := range accessNames {
		if name == text {
			return a, true
		}
	}
	return 0, false
}

// TokenAllows reports whether a tenant token may write or, if write is false, read.
func TokenAllows(t *clusterpb.TenantToken, write bool) bool {
	needed := clusterpb.TokenAccess_ACCESS_READ
	if write {
		needed = clusterpb.TokenAccess_ACCESS_WRITE
	}
	return !isRestricted(t) || t.GetAccess() == needed || !write && TokenChangesRules(t)
}

// TokenChangesRules reports whether a tenant token may change rules. Read-write tokens may not, because
// every sender can have one.
func TokenChangesRules(t *clusterpb.TenantToken) bool {
	return t.GetAccess() == clusterpb.TokenAccess_ACCESS_RULES
}

func isRestricted(t *clusterpb.TenantToken) bool {
	return t.GetAccess() != clusterpb.TokenAccess_ACCESS_READ_WRITE
}

// TokenExpired reports whether a tenant token has expired at a time in Unix milliseconds.
func TokenExpired(t *clusterpb.TenantToken, nowMs int64) bool {
	return t.GetExpiresMs() != 0 && t.GetExpiresMs() <= nowMs
}

// TokenText returns a tenant token's ID, followed by its name if it has one. Events contain this text.
func TokenText(t *clusterpb.TenantToken) string {
	if t.GetName() == "" {
		return t.GetId()
	}
	return t.GetId() + " (" + t.GetName() + ")"
}

// TokenEndText describes why a tenant token is no longer valid.
func TokenEndText(t *clusterpb.TenantToken, nowMs int64) string {
	if TokenExpired(t, nowMs) {
		return "expired at " + TimeText(t.GetExpiresMs())
	}
	return "was revoked"
}

// ReplacementOf returns the tenant's latest token that was rotated from a token, or nil.
func ReplacementOf(t *clusterpb.Tenant, token *clusterpb.TenantToken) (latest *clusterpb.TenantToken) {
	for _, other := range t.GetTokens() {
		if other.GetReplaces() == token.GetId() && other.GetCreatedMs() >= latest.GetCreatedMs() {
			latest = other
		}
	}
	return latest
}
