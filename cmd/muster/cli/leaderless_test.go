package cli

import (
	"bytes"
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestMissingVotersAreNamed(t *testing.T) {
	now := time.Date(2026, 11, 22, 15, 4, 12, 0, time.UTC)
	err := refusal(503, []byte(`{"error":"no leader since 2026-11-22T15:00:00Z: 3 voters, 2 needed, 1 reachable; missing n2, n3","node":"n1",
		"voters":["n1","n2","n3"],"missing":["n2","n3"],"since":"2026-11-22T15:00:00Z","serving_revision":2041,"writes":"writes to 8 of 16 slots get 503, all others are stored",
		"unreachable":[{"node":"n2","address":"10.0.0.2:19391","since":"2026-11-22T15:00:00Z","error":"dial tcp 10.0.0.2:19391: connect: no route to host"},{"node":"n3"}],
		"next":"start n2 or n3; if they are lost for good: muster cluster recover --plan"}`))
	var f *failure
	require.ErrorAs(t, err, &f)
	require.Equal(t, exitNoLeader, f.Code)
	require.Equal(t, []string{
		"n2 (10.0.0.2:19391): last contact 4m12s ago, dial tcp 10.0.0.2:19391: connect: no route to host",
		"n3: no contact since this node started",
		"writes to 8 of 16 slots get 503, all others are stored, using control state revision 2041; queries need --partial",
		"nothing can be changed until there is a leader",
	}, f.leaderless(now))
	var out bytes.Buffer
	require.Equal(t, exitNoLeader, report(stdio{&out, &out}, []string{"muster", "-o", "json"}, err))
	var shown map[string]any
	require.NoError(t, json.Unmarshal(out.Bytes(), &shown))
	for _, field := range []string{"error", "node", "since", "next", "voters", "missing", "unreachable"} {
		require.Contains(t, shown, field)
	}
}
