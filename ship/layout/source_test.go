package layout

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnImportTargetSendsTheFieldsThatTheLastReleaseChecks(t *testing.T) {
	want := ImportTarget{Cluster: "c", Tenant: "a", Incarnation: 1, LastFinal: 2}
	text, err := json.Marshal(want)
	require.NoError(t, err)
	require.Contains(t, string(text), `"exact_names":true,"block_forms":true`)
	var got ImportTarget
	require.NoError(t, json.Unmarshal(text, &got))
	require.Equal(t, want, got)
}
