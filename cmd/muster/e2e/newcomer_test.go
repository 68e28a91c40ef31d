package e2e

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

func TestQueryRefusesATenantThatDoesNotExist(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 1, 1)
		b.cli(0, "tenant", "create", "a")
		b.cli(0, "query", "-t", "a", "up")
		for _, args := range [][]string{{"up"}, {"vector(1)"}, {"up", "-o", "json"}, {"up", "--start", "now-1h"}} {
			out, msg, code := b.try(0, append([]string{"query", "-t", "b"}, args...)...)
			require.Equal(t, exitFailed, code, "%s%s", out, msg)
			require.Empty(t, out)
			require.Contains(t, strings.ReplaceAll(msg, `\`, ""), `there is no tenant "b"`)
		}
	})
}

// TestAMemberIsNamedByItsHost joins through a host name without a port, using a token that a
// terminal has wrapped across lines.
func TestAMemberIsNamedByItsHost(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := emptyBed(t, 2, func(c *server.Config) { c.Peer = c.Advertise + ":19391" })
		b.start(0)
		b.start(1)
		var made struct {
			JoinTokens []string `json:"join_tokens"`
		}
		require.NoError(t, json.Unmarshal([]byte(b.cli(0, "cluster", "init", "--replication-factor", "1", "-o", "json")), &made))
		token := made.JoinTokens[0]
		_, msg, code := b.try(1, "cluster", "join", "--token", `"`+token[:40]+"\n  "+token[40:]+`"`, b.nodes[0].cfg.Advertise)
		require.Zero(t, code, msg)
		require.Contains(t, msg, "joining through "+b.nodes[0].cfg.Advertise+":19391")
	})
}
