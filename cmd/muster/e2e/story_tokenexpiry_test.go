package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit/alerttest"
)

func TestOnlyATokenThatExpiresWhileItWritesPages(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		targets := []alerttest.Target{alerttest.HTTPTarget("n1", b.client, "http://"+b.nodes[0].cfg.HTTP+"/metrics")}
		monitor := alerttest.Start(t, alerttest.Config{Targets: func() []alerttest.Target { return targets }})
		defer monitor.Stop()
		busy := b.newTenantToken("a", "--ttl", "20m")
		idle := b.newTenantToken("b", "--ttl", "20m")
		severities := func(token string) (all []string) {
			for _, alert := range monitor.Firing() {
				if alert.Name == "MusterTokenRefused" && alert.Labels.Get("token") == idOfToken(token) {
					all = append(all, alert.Severity)
				}
			}
			return all
		}
		refuseBoth := func() {
			for range 4 {
				b.writesTeams(busy, "", 401, "")
				b.writesTeams(idle, "", 401, "")
				time.Sleep(30 * time.Second)
			}
		}
		b.writesTeams(idle, "", 204, "")
		time.Sleep(19 * time.Minute)
		b.writesTeams(busy, "", 204, "")
		time.Sleep(2 * time.Minute)
		require.NotContains(t, fmt.Sprint(monitor.Firing()), "MusterTokenRefused")

		refuseBoth()
		require.Equal(t, []string{"critical"}, severities(busy))
		require.Equal(t, []string{"warning"}, severities(idle))
		require.NotContains(t, b.cli(0, "cluster", "status"), "revoke b")

		b.cli(0, shellWords(matchIn(t, b.cli(0, "cluster", "status"), `muster (tenant token revoke a \w+)`))...)
		refuseBoth()
		require.Equal(t, []string{"warning"}, severities(busy))
	})
}

func TestATokenCanBeRevokedAfterTheLeaderHasRemovedIt(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := teamsBed(t, 1)
		token := b.newTenantToken("a", "--ttl", "1m")
		b.writesTeams(token, "", 204, "")
		time.Sleep(2 * time.Minute)
		expire := &clusterpb.Expire{TokensBeforeMs: time.Now().Add(-time.Second).UnixMilli()}
		_, err := b.nodes[0].node.Cluster.Propose(t.Context(), &clusterpb.Command{Change: &clusterpb.Command_Expire{Expire: expire}})
		require.NoError(t, err)
		require.NotContains(t, b.cli(0, "tenant", "token", "list", "a"), idOfToken(token))
		b.writesTeams(token, "", 401, "")
		b.cli(0, "token", "revoke", idOfToken(token), "--dry-run")
		require.Contains(t, b.alarms(0), "critical")
		b.cli(0, "tenant", "token", "revoke", "a", idOfToken(token))
		require.NotContains(t, b.alarms(0), "critical")
		b.messagesOf(1, "tenant", "token", "revoke", "a", idOfToken(token))
	})
}
