//go:build integration

package e2e

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheConsoleNamesTokensThatAreRefused(t *testing.T) {
	t.Parallel()
	n := teamsBed(t, 1)
	old := n.newTenantToken("shared", "--also", "a", "--name", "prometheus")
	n.cli(0, "tenant", "token", "rotate", "shared", "prometheus")
	n.writesTeams(old, "", 204, "a")
	b := browse(t, openConsole(t, n.nodes[0].cfg.DataDir))
	b.sees("who", "admin")
	b.goTo("tenants/a")
	text := b.sees("tokens", "last write")
	for _, want := range []string{"prometheus", "belongs to shared", "replaced by", "no recorded use"} {
		require.Contains(t, text, want)
	}
	b.screenshot("tokens")

	n.cli(0, "tenant", "token", "revoke", "shared", idOfToken(old))
	b.goTo("")
	b.until("the overview names the token", func() bool {
		n.writesTeams(old, "", 401, "a")
		return strings.Contains(evaluate[string](b, "document.body.innerText"), idOfToken(old)+" (prometheus), also for a, was revoked")
	})
	b.screenshot("tokens-refused")
}
