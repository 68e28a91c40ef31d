package e2e

import (
	"cmp"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/upgrade/rollout"
)

// version10Bed starts a node on the data directory of release 0.9.0. By default, it raises the cluster version after ten minutes.
func version10Bed(t *testing.T, change ...func(*server.Config)) (*bed, *rollout.Inventory) {
	time.Sleep(time.Until(time.Date(2027, 1, 7, 0, 0, 0, 0, time.UTC))) // the archive's CA must be valid
	b := emptyBed(t, 1, append(change, func(c *server.Config) {
		c.Timing.Upgrade = cmp.Or(c.Timing.Upgrade, 10*time.Minute)
	})...)
	inventory, err := rollout.Unpack(filepath.Join(releasedIn, "86b2d27.tar.gz"), b.dir)
	require.NoError(t, err)
	b.start(0)
	b.settle()
	require.EqualValues(t, 10, b.nodes[0].node.Cluster.State().Version())
	return b, inventory
}

func raiseSoon(c *server.Config) { c.Timing.Upgrade = 2 * time.Minute }

func (b *bed) awaitRaise() {
	time.Sleep(b.nodes[0].cfg.Timing.Upgrade + time.Minute)
	require.EqualValues(b.t, state.NewestVersion, b.nodes[0].node.Cluster.State().Version())
}

func TestTheUpgradeStopsNoSenderWithATokenOrAPrivateAddress(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const withToken, guessing, listed, scraper = "198.51.100.1", "198.51.100.2", "192.0.2.9", "2001:db8::5"
		b, inventory := version10Bed(t, func(c *server.Config) { c.TrustedNetworks = []string{"192.0.2.0/24"} })
		write := "http://" + b.nodes[0].cfg.Write
		accepted := []tokenCaller{
			b.callerAt(neighbour, write, ""), b.callerAt("100.64.0.1", write, ""), b.callerAt("fd00::1", write, ""),
			b.callerAt(withToken, write, inventory.Writer), b.callerAt(listed, write, ""),
		}
		public := b.callerAt(outsider, write, "")
		monitoring := b.callerAt(scraper, "http://"+b.nodes[0].cfg.HTTP, "")
		for _, sender := range append(accepted, public) {
			sender.pushes("m 1", http.StatusNoContent)
		}
		b.callerAt(guessing, write, inventory.Writer+"x").pushes("m 1", http.StatusUnauthorized)
		monitoring.gets("/metrics", http.StatusOK, "")
		warnings := b.statusSoon()
		require.Contains(t, warnings, "writes from "+outsider+" will be refused")
		require.Contains(t, warnings, "requests from "+scraper+" will be refused")
		require.Equal(t, 2, strings.Count(warnings, "will be refused"), warnings)

		b.stop(0)
		b.start(0)
		b.awaitRaise()
		b.requireSafeSettings(state.PrivateNetworks(), []string{withToken + "/32", "192.0.2.0/24"})
		for _, sender := range accepted {
			sender.pushes("m 1", http.StatusNoContent)
		}
		public.pushes("m 1", http.StatusServiceUnavailable)
		monitoring.gets("/metrics", http.StatusForbidden, scraper)
		b.callerAt(outsider, "https://"+b.nodes[0].cfg.Write, inventory.Writer).pushes("m 1", http.StatusNoContent)
	})
}

func TestTheRaiseTrustsTheTokenOfASuspendedTenant(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, inventory := version10Bed(t, raiseSoon)
		sender := b.callerAt(outsider, "http://"+b.nodes[0].cfg.Write, inventory.Writer)
		b.cli(0, "tenant", "set", "fresh", "--state", "suspended")
		sender.pushes("m 1", http.StatusForbidden)
		b.awaitRaise()
		b.cli(0, "tenant", "set", "fresh", "--state", "active")
		sender.pushes("m 1", http.StatusNoContent)
	})
}

func TestTheUpgradeDoesNotWarnOfMonitoringWithTLSAndAToken(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const guessing = "198.51.100.2"
		b, _ := version10Bed(t)
		viewer := strings.TrimSpace(b.cli(0, "token", "create", "--role", "viewer"))
		for address, token := range map[string]string{outsider: viewer, guessing: viewer + "x"} {
			monitoring := b.callerAt(address, "https://"+b.nodes[0].cfg.HTTP, token)
			monitoring.client.Transport.(*http.Transport).TLSClientConfig.ServerName = b.nodes[0].cfg.Name
			monitoring.gets("/metrics", http.StatusOK, "")
		}
		warnings := b.statusSoon()
		require.Contains(t, warnings, guessing)
		require.NotContains(t, warnings, outsider)
	})
}

func TestARecreatedClusterWarnsOfItsNewCAInEveryFormat(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := singleBed(t)
		backup := filepath.Join(b.dir, "b.snapshot")
		b.cli(0, "snapshot", "save", backup)
		b.stop(0)
		for _, format := range []string{"text", "json"} {
			b = emptyBed(t, 1)
			b.start(0)
			require.Contains(t, b.messagesOf(0, "cluster", "init", "--from-snapshot", backup, "-o", format), "muster cert ca")
			b.stop(0)
		}
	})
}

func TestARecoveredClusterOfVersion10GetsAnUpgradedClustersSettings(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, _ := version10Bed(t, raiseSoon)
		lost := []int{1, 2}
		for _, i := range lost {
			b.add(raiseSoon)
			b.start(i)
			b.join(i, b.token(0), 0)
		}
		b.settle()
		for _, i := range lost {
			b.stop(i)
		}
		time.Sleep(time.Minute)
		b.cli(0, "cluster", "recover", "--as-sole-voter", "--confirm", b.nodes[0].node.Cluster.State().Cluster().GetName())
		require.EqualValues(t, 10, b.nodes[0].node.Cluster.State().Version())
		for _, i := range lost {
			b.start(i)
			b.joinAgain(i, b.token(0), 0)
		}
		b.awaitRaise()
		b.requireSafeSettings(state.PrivateNetworks())
	})
}

func TestStateFromBeforeVersion11GetsAnUpgradedClustersSettings(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, _ := version10Bed(t)
		backup := filepath.Join(b.dir, "old.snapshot")
		b.cli(0, "snapshot", "save", backup)
		b.awaitRaise()
		b.requireSafeSettings(state.PrivateNetworks())

		b.cli(0, "settings", "set", "trusted_networks="+outsider, "tenant_defaults.durability=write")
		b.cli(0, "snapshot", "restore", backup)
		b.requireSafeSettings([]string{outsider + "/32"})
		b.cli(0, "snapshot", "restore", backup, "--keep-tokens=false")
		b.requireSafeSettings(state.PrivateNetworks(), []string{outsider + "/32"})
		b.stop(0)

		b = emptyBed(t, 1)
		b.start(0)
		require.Contains(t, b.messagesOf(0, "cluster", "init", "--from-snapshot", backup, "--trusted-networks", "192.0.2.0/24"), "muster cert ca")
		b.requireSafeSettings(state.PrivateNetworks(), []string{"192.0.2.0/24"})
	})
}

func TestARestoreLetsNobodyInAgain(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := singleBed(t)
		b.cli(0, "tenant", "create", "a")
		b.cli(0, "settings", "set", "trusted_networks+="+neighbour)
		tenant := b.newTenantToken("a", "--name", "leaked")
		admin := strings.TrimSpace(b.cli(0, "token", "create", "--role", "admin"))
		admitted := func(b *bed) (n int) {
			node := b.nodes[0].cfg
			for path, c := range map[string]tokenCaller{
				"/api/v1/tenants":            b.callerOf("https://"+node.HTTP, admin),
				"/api/v1/query?query=1":      b.tenantCaller(tenant),
				"/api/v1/labels":             b.tenantCaller(""),
				"/metrics?from=" + neighbour: b.callerAt(neighbour, "http://"+node.HTTP, ""),
			} {
				if code, _ := c.send(http.MethodGet, path, nil); code == http.StatusOK {
					n++
				}
			}
			return n
		}
		require.Equal(t, 4, admitted(b))
		backup := filepath.Join(b.dir, "b.snapshot")
		b.cli(0, "snapshot", "save", backup)
		b.cli(0, "token", "revoke", strings.Split(admin, ".")[2])
		b.cli(0, "tenant", "token", "revoke", "a", "leaked")
		newer := b.newTenantToken("a")
		b.cli(0, "settings", "set", "tenant_auth=token", "trusted_networks=default", "max_tenants=77")
		require.Zero(t, admitted(b))

		require.Contains(t, b.cli(0, "snapshot", "restore", backup, "--prune"), "--keep-tokens=false would also change: tenant_auth token -> header")
		require.NotContains(t, b.cli(0, "settings", "show"), "77")
		require.Zero(t, admitted(b))
		b.tenantCaller(newer).gets("/api/v1/labels", http.StatusOK, "")
		b.cli(0, "snapshot", "restore", backup, "--keep-tokens=false")
		require.Equal(t, 4, admitted(b))
		b.stop(0)

		other := singleBed(t)
		other.cli(0, "snapshot", "restore", backup, "--confirm", other.nodes[0].node.Cluster.State().Cluster().GetName())
		testkit.Until(t, "another cluster has the snapshot's tokens", func() bool { return admitted(other) == 4 })
	})
}
