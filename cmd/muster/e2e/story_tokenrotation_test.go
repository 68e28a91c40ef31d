package e2e

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
)

func TestTheListOfATenantsTokensSeparatesTheCoveringTokens(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		shared, own := b.newTenantToken("shared", "--also", "a,b"), b.newTenantToken("a")
		var list admin.TenantTokens
		require.NoError(t, json.Unmarshal([]byte(b.cli(0, "tenant", "token", "list", "a", "-o", "json")), &list))
		require.Equal(t, []int{1, 1}, []int{len(list.Tokens), len(list.Covering)})
		require.Equal(t, []string{idOfToken(own), idOfToken(shared)}, []string{list.Tokens[0].ID, list.Covering[0].ID})
		require.Regexp(t, "(?s)"+idOfToken(own)+".*"+idOfToken(shared), b.cli(0, "tenant", "token", "list", "a"))
		require.Contains(t, b.cli(0, "tenant", "token", "list", "b"), idOfToken(shared))
	})
}

func TestARepeatedRotationNamesEveryEarlierToken(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		first := idOfToken(b.newTenantToken("a", "--name", "prometheus"))
		b.newTenantToken("a", "--name", "grafana")
		rotate := func(token string, want ...string) string {
			t.Helper()
			time.Sleep(time.Second)
			out, msg, _ := b.try(0, "tenant", "token", "rotate", "a", token)
			require.Equal(t, len(want), strings.Count(msg, "--dry-run"), msg)
			for _, id := range want {
				require.Contains(t, msg, "tenant token revoke a "+id)
			}
			return idOfToken(out)
		}
		second := rotate("prometheus", first)
		third := rotate("prometheus", first, second)
		b.cli(0, "tenant", "token", "revoke", "a", second)
		fourth := rotate(third, first, third)
		rotate(first, first, third, fourth)
	})
}

func TestRevokeAcceptsAnUnambiguousName(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		shared := b.newTenantToken("shared", "--also", "a", "--name", "prometheus")
		old := idOfToken(b.newTenantToken("a", "--name", "prometheus"))
		next := idOfToken(b.cli(0, "tenant", "token", "rotate", "a", "prometheus"))
		require.Regexp(t, "2 tokens have the name prometheus.*"+old+".*replaced by "+next, b.messagesOf(2, "tenant", "token", "revoke", "a", "prometheus"))
		b.cli(0, "token", "revoke", old)
		require.Contains(t, b.messagesOf(2, "token", "revoke", "prometheus"), "tenant shared")
		require.Contains(t, b.cli(0, "tenant", "token", "revoke", "a", "prometheus"), "revoked token "+next)
		require.Contains(t, b.messagesOf(1, "tenant", "token", "revoke", "a", "prometheus"), "belongs to tenant shared")
		b.writesTeams(shared, "", 204, "a")
		require.Contains(t, b.cli(0, "token", "revoke", "prometheus"), "revoked token "+idOfToken(shared))
		b.writesTeams(shared, "", 401, "a")
	})
}

func TestALossIsClaimedOnlyForACredentialThatStillWrites(t *testing.T) {
	const loss, undecided = "drop their samples", "may still be in use|check again in 90s"
	for _, kind := range []string{"token", "header"} {
		t.Run(kind, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b := teamsBed(t, 3)
				b.cli(0, "settings", "set", "tenant_auth=header")
				first := b.newTenantToken("a")
				old, next := []string{"Authorization", "Bearer " + first}, strings.TrimSpace(b.cli(0, "tenant", "token", "rotate", "a", idOfToken(first)))
				command, since := "tenant token revoke a "+idOfToken(first), "its replacement "+idOfToken(next)+" has written since"
				if kind == "header" {
					old, command, since = nil, "settings set tenant_auth=token", "an accepted credential has written since"
				}
				writes := 0
				write := func(headers ...string) {
					writes++
					code, text := b.verdict(writes%len(b.nodes), "a", snappy.Encode(nil, body(currentSample("m"))), headers...)
					require.Equal(t, 204, code, text)
					time.Sleep(5 * time.Second)
				}
				dryRun := func() string {
					out, msg, _ := b.try(0, strings.Fields(command+" --dry-run")...)
					return out + msg
				}
				write(old...)
				require.Contains(t, dryRun(), loss)
				write("Authorization", "Bearer "+next)
				require.Contains(t, dryRun(), since)
				require.NotContains(t, dryRun(), loss)

				write(old...) // a second sender has the old credential
				require.Contains(t, dryRun(), loss)
				write("Authorization", "Bearer "+next) // or the first had both for a while, as the manual advises
				require.Regexp(t, undecided, dryRun())
				require.NotContains(t, dryRun(), loss)
				time.Sleep(2 * time.Minute)
				require.NotRegexp(t, undecided, dryRun())
				require.Contains(t, dryRun(), since)
				require.NotContains(t, dryRun(), loss)
			})
		})
	}
}

func TestTheRevocationOfAReaderOrAnIdleTokenClaimsNeitherLossNorSafety(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		token := b.newTenantToken("a")
		b.writesTeams(token, "", 204, "")
		time.Sleep(6 * time.Minute)
		out, msg, _ := b.try(0, "token", "revoke", idOfToken(token), "--dry-run")
		require.Contains(t, out, "such as a nightly job, gets 401")
		require.Empty(t, msg)
		b.tenantCaller(token).gets("/api/v1/labels", 200, "")
		require.True(t, strings.HasSuffix(b.messagesOf(0, "token", "revoke", idOfToken(token)), "clients get 401\n"))
	})
}
