package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/scripts/testkit/alerttest"
)

func idOfToken(token string) string { return strings.Split(token, ".")[1] }

// listedToken returns a token from a tenant's list on node i.
func (b *bed) listedToken(i int, tenant, token string) admin.Token {
	b.t.Helper()
	var list admin.TenantTokens
	require.NoError(b.t, json.Unmarshal([]byte(b.cli(i, "tenant", "token", "list", tenant, "-o", "json")), &list))
	all := slices.Concat(list.Tokens, list.Covering)
	at := slices.IndexFunc(all, func(listed admin.Token) bool { return listed.ID == idOfToken(token) })
	require.GreaterOrEqual(b.t, at, 0, "%+v", list)
	return all[at]
}

func TestTokensHaveALastUseOnEveryNode(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b := teamsBed(t, nodes)
				token := b.newTenantToken("shared", "--also", "a", "--name", "prometheus")
				idle := b.newTenantToken("a")
				revision := b.nodes[0].node.Cluster.State().Revision()
				for range 20 {
					b.writesTeams(token, "", 204, "")
				}
				require.Less(t, b.nodes[0].node.Cluster.State().Revision(), revision+10, "a use is no Raft entry")
				wrote := time.Now().UTC().Format(time.RFC3339)
				time.Sleep(time.Second)
				b.callerOf("http://"+b.nodes[1].cfg.Write, token).gets("/api/v1/labels", 200, "")
				read := time.Now().UTC().Format(time.RFC3339)
				want := admin.LastUse{LastUsed: read, LastRead: read, LastWrite: wrote}
				listed := b.listedToken(0, "a", token)
				require.Equal(t, want, listed.LastUse)
				require.Equal(t, "shared prometheus", listed.Tenant+" "+listed.Name)
				require.Empty(t, b.listedToken(0, "a", idle).LastUse)
				require.NotContains(t, b.cli(0, "tenant", "token", "list", "b"), listed.ID)

				out, msg, _ := b.try(0, "tenant", "token", "revoke", "shared", listed.ID, "--dry-run")
				require.Regexp(t, `was last used for a write \ds ago \(`+wrote+`\), and for a read`, out)
				require.Contains(t, msg, "may still be in use")
				out, msg, _ = b.try(0, "token", "revoke", idOfToken(idle))
				require.Contains(t, out, "has no recorded use")
				require.Empty(t, msg)
				require.Contains(t, b.messagesOf(1, "tenant", "token", "revoke", "a", listed.ID), "muster tenant token revoke shared "+listed.ID)

				for i := range b.nodes {
					b.stop(i)
				}
				require.NoError(t, os.Remove(filepath.Join(b.nodes[0].cfg.DataDir, "token-uses.json")))
				for i := range b.nodes {
					b.start(i)
				}
				b.settle()
				time.Sleep(30 * time.Second) // outlasts the backoff of the nodes' connections
				require.Equal(t, want, b.listedToken(0, "a", token).LastUse)
				b.stop(nodes - 1)
				time.Sleep(30 * time.Second) // outlasts an election, in which the other nodes are silent too
				require.Contains(t, b.messagesOf(0, "tenant", "token", "list", "a"), fmt.Sprintf("recent uses on n%d are unknown", nodes))
			})
		})
	}
}

func TestAnExpiringTokenIsNamedUntilItIsReplaced(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 3)
		targets := []alerttest.Target{alerttest.HTTPTarget("n3", b.client, "http://"+b.nodes[2].cfg.HTTP+"/metrics")}
		monitor := alerttest.Start(t, alerttest.Config{Targets: func() []alerttest.Target { return targets }})
		defer monitor.Stop()
		token := b.newTenantToken("shared", "--also", "a,b", "--access", "write", "--name", "prometheus", "--ttl", "4m")
		b.newTenantToken("c", "--ttl", "4m")
		id := idOfToken(token)
		labels := `{name="prometheus", tenant="shared", token="` + id + `"}`
		writeAndWait := func(status int, wait time.Duration) {
			b.writesTeams(token, "", status, "", "a")
			time.Sleep(wait)
		}

		writeAndWait(204, 170*time.Second)
		require.NotContains(t, b.alarms(0), "token")
		writeAndWait(204, 40*time.Second)
		require.Regexp(t, `(?m)^tenant shared: token `+id+` \(prometheus\), also for a, b, expires at `, b.alarms(0))
		require.NotContains(t, b.alarms(0), "tenant c")
		require.True(t, b.listedToken(0, "b", token).ExpiresSoon)
		require.Contains(t, fmt.Sprint(monitor.Firing()), "MusterTokenExpires"+labels)

		time.Sleep(30 * time.Second)
		for range 4 {
			writeAndWait(401, 8*time.Second)
		}
		require.Regexp(t, id+` \(prometheus\), also for a, b, expired at \S+, but a sender still used it`, b.alarms(0))
		require.NotContains(t, b.alarms(0), "unidentified")
		require.Contains(t, fmt.Sprint(monitor.Firing()), "MusterTokenRefused"+labels)

		remedy := matchIn(t, b.cli(0, "cluster", "status"), `muster (tenant token rotate .*) > new.token`)
		token = strings.TrimSpace(b.cli(0, append(shellWords(remedy), "--ttl", "30d")...))
		writeAndWait(204, 130*time.Second)
		require.NotContains(t, b.alarms(0), "token")
		require.NotContains(t, fmt.Sprint(monitor.Firing()), "MusterTokenExpires")
	})
}

func TestARotationKeepsATokensPropertiesAndSurvivesARestore(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 3)
		old := b.newTenantToken("shared", "--also", "a,b", "--access", "write", "--name", "prometheus", "--ttl", "30d")
		backup := filepath.Join(b.dir, "b.snapshot")
		b.cli(0, "snapshot", "save", backup)
		revoke := "tenant token revoke shared " + idOfToken(old)
		require.Contains(t, b.messagesOf(0, "tenant", "token", "rotate", "shared", "prometheus", "--dry-run"), revoke)
		time.Sleep(time.Minute)
		out, msg, _ := b.try(0, "tenant", "token", "rotate", "shared", "prometheus")
		require.Contains(t, msg, revoke)
		token := strings.TrimSpace(out)
		was, is := b.listedToken(1, "a", old), b.listedToken(1, "a", token)
		require.Equal(t, []any{"prometheus", "write", []string{"a", "b"}, is.ID}, []any{is.Name, is.Access, is.Also, was.ReplacedBy})
		require.Greater(t, is.Expires, was.Expires)
		b.writesTeams(old, "", 204, "", "a", "b")
		b.cli(0, strings.Fields(revoke)...)
		requireStatuses := func(ofNew, ofOld int) {
			t.Helper()
			b.writesTeams(token, "", ofNew, "", "a", "b")
			b.writesTeams(old, "", ofOld, "", "a", "b")
		}
		requireStatuses(204, 401)
		b.awaitStatus("token " + was.ID + " (prometheus), also for a, b, was revoked, but a sender")
		require.NotContains(t, b.writesTeams(old, "", 401, ""), "prometheus")
		b.writesTeams(strings.TrimSpace(b.cli(1, "tenant", "token", "rotate", "shared", was.ID)), "", 204, "", "a", "b")
		require.Contains(t, b.messagesOf(2, "tenant", "token", "rotate", "shared", "prometheus"), "use one of the IDs")

		require.Empty(t, b.messagesOf(0, "snapshot", "restore", backup, "--prune"))
		requireStatuses(204, 401)
		require.Contains(t, b.messagesOf(0, "snapshot", "restore", backup, "--keep-tokens=false"), "token "+was.ID+" (prometheus) of tenant shared becomes valid again")
		requireStatuses(204, 204)
		require.NotContains(t, b.alarms(0), "was revoked")
		require.Contains(t, b.messagesOf(0, "snapshot", "restore", backup, "--keep-tokens=false", "--prune"), "token "+is.ID+" (prometheus) of tenant shared is not in the snapshot")
		requireStatuses(401, 204)
	})
}

func TestARestorePredictsRefusalsWithTheTokensThatItKeeps(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		backup := filepath.Join(b.dir, "b.snapshot")
		b.cli(0, "snapshot", "save", backup)
		b.cli(0, "settings", "set", "split_tenant_label=")
		b.writesTeams(b.newTenantToken("shared", "--also", "a"), "", 204, "a")
		require.Empty(t, b.messagesOf(0, "snapshot", "restore", backup, "--dry-run"))
		require.Empty(t, b.messagesOf(0, "snapshot", "restore", backup, "--dry-run", "--prune"))
		require.Contains(t, b.messagesOf(0, "snapshot", "restore", backup, "--dry-run", "--prune", "--keep-tokens=false"), "drop any series")
	})
}

func TestMistakenTokenCommandsRevealNoSecret(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		token := b.newTenantToken("shared", "--also", "a", "--name", "grafana")
		secret := strings.Split(token, ".")[2]
		revision := b.nodes[0].node.Cluster.State().Revision()
		for command, code := range map[string]int{
			"tenant token create a --name": 2, "tenant token rotate shared": 1, "tenant token revoke shared": 1, "token revoke": 1,
		} {
			require.NotContains(t, b.messagesOf(code, append(strings.Fields(command), token)...), secret)
		}
		require.Equal(t, revision, b.nodes[0].node.Cluster.State().Revision())
		require.Contains(t, b.messagesOf(2, "tenant", "token", "create", "a", "--name", "two words"), "want letters")
		require.Contains(t, b.messagesOf(1, "tenant", "token", "rotate", "a", "grafana"), "muster tenant token rotate shared "+idOfToken(token))
		require.Contains(t, b.messagesOf(1, "tenant", "token", "rotate", "shared", "typo"), "muster tenant token list shared")
		require.Contains(t, b.messagesOf(1, "tenant", "token", "rotate", "typo", "grafana"), "there is no tenant")
	})
}

func TestRulesApplyNamesTheRemovedSplitLabel(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		file := b.save("r.yml", `groups: [{name: g, interval: 5s, rules: [{alert: Down, expr: 'm{team="a"} == 1'}]}]`)
		msg := b.messagesOf(0, "rules", "apply", "--tenant", "a", file)
		require.Contains(t, msg, `removes the label team from written series, so these rules select none of them: "Down"`)
		require.Contains(t, msg, "muster tenant set a --external-labels team=a")

		require.Contains(t, b.messagesOf(0, "settings", "set", "keep_split_label=true"), "begin anew")
		require.NotContains(t, b.messagesOf(0, "rules", "apply", "--tenant", "a", file), "team")
		b.writesTeams(b.newTenantToken("shared", "--also", "a"), "", 204, "a")
		time.Sleep(90 * time.Second)
		require.Equal(t, map[string]float64{`{team="a"}`: 1}, b.query(0, "-t", "a", "count by (team) (ALERTS)"))
	})
}
