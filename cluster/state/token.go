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
