package e2e

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTokenRevokeFindsATenantsToken(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 1, 1)
		ids := map[string]string{}
		for _, tenant := range []string{"a", "b"} {
			b.cli(0, "tenant", "create", tenant)
			var token struct{ ID string }
			require.NoError(t, json.Unmarshal([]byte(b.cli(0, "tenant", "token", "create", tenant, "-o", "json")), &token))
			ids[tenant] = token.ID
		}
		b.cli(0, "token", "revoke", ids["b"], "--dry-run")
		require.Contains(t, b.cli(0, "tenant", "token", "list", "b"), ids["b"])
		for range 2 { // a repeated request ID returns the original response
			b.cli(0, "token", "revoke", ids["b"], "--request-id", "0123456789abcdef0123456789abcdef")
		}
		require.NotContains(t, b.cli(0, "tenant", "token", "list", "b"), ids["b"])
		require.Contains(t, b.cli(0, "tenant", "token", "list", "a"), ids["a"])
		_, _, code := b.try(0, "token", "revoke", ids["b"])
		require.Equal(t, exitFailed, code)
	})
}
