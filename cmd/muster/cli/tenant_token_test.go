package cli

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnOlderNodesCoveringTokensLeaveTheTenantsOwnList(t *testing.T) {
	raw, err := ownTokensOnly([]byte(`{"tokens":[{"id":"t","tenant":"shared","expires":""}]}`), "a")
	require.NoError(t, err)
	require.JSONEq(t, `{"tokens":[],"covering":[{"id":"t","tenant":"shared","expires":""}]}`, string(raw))
}
