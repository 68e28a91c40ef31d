package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/upgrade/rollout"
)

// TestADataDirectoryOfEachReleaseOpens starts a node on a data directory written by each release,
// with an expired certificate. All data must be present before and after the cluster version
// upgrade, and the old tokens must work.
func TestADataDirectoryOfEachReleaseOpens(t *testing.T) {
	testkit.Story(t)
	t.Parallel()
	archives, err := filepath.Glob(filepath.Join(releasedIn, "*.tar.gz"))
	require.NoError(t, err)
	require.NotEmpty(t, archives)
	for _, archive := range archives {
		t.Run(strings.TrimSuffix(filepath.Base(archive), ".tar.gz"), func(t *testing.T) {
			t.Parallel()
			b := emptyBed(t, 1, func(c *server.Config) {
				c.BlockDuration = rollout.BlockDuration
				c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", t.TempDir())
				c.Timing.Upgrade = time.Second
			})
			inventory, err := rollout.Unpack(archive, b.dir)
			require.NoError(t, err)
			b.start(0)
			b.requireRecordedAnswers(inventory.Answers, 0)
			b.settle()
			require.Greater(t, time.Until(b.nodes[0].node.Cluster.Credentials().Expires()), time.Hour, "a certificate that had run out is renewed")
			b.awaitNewestVersion()
			b.requireRecordedAnswers(inventory.Answers, 0)
			daily, err := filepath.Glob(filepath.Join(b.nodes[0].cfg.DataDir, "snapshots", "*.snapshot"))
			require.NoError(t, err)
			require.NotEmpty(t, daily)
			b.cli(0, "snapshot", "restore", daily[0], "--dry-run")
			b.checkOldTokens(inventory)
			checkOldBackup(t, daily[0], inventory)
		})
	}
}

// checkOldBackup creates a cluster from a release's backup, which must have the tenants and their tokens.
func checkOldBackup(t *testing.T, backup string, e *rollout.Inventory) {
	t.Helper()
	b := emptyBed(t, 1)
	b.start(0)
	b.cli(0, "cluster", "init", "--from-snapshot", backup)
	testkit.Eventually(t, "the restored node is ready", b.nodes[0].node.Ready.Err)
	b.cli(0, "cluster", "accept-loss") // a backup has no samples
	require.EqualValues(t, state.NewestVersion, b.nodes[0].node.Cluster.State().Version())
	for _, id := range []string{"team-a", "team-b", "solo", "resting"} {
		require.NotNil(t, b.nodes[0].node.Cluster.State().Tenant(id), id)
	}
	require.Contains(t, b.cli(0, "tenant", "show", "team-b"), "labeldrop")
	b.cli(0, "settings", "set", "tenant_auth=token")
	b.checkOldWriter(e)
}

// checkOldTokens checks that the tokens issued by the old release are accepted.
func (b *bed) checkOldTokens(e *rollout.Inventory) {
	b.t.Helper()
	file := filepath.Join(b.dir, "operator.token")
	require.NoError(b.t, os.WriteFile(file, []byte(e.Operator), 0o600))
	out := b.cli(0, "settings", "set", "tenant_auth=token", "--server", "https://"+b.nodes[0].cfg.HTTP, "--token-file", file, "-o", "json")
	require.True(b.t, json.Valid([]byte(out)), out)
	b.checkOldWriter(e)
}

// checkOldWriter checks that the old release's tenant token, and nothing else, lets a sender write.
func (b *bed) checkOldWriter(e *rollout.Inventory) {
	b.t.Helper()
	raw := snappy.Encode(nil, body(batch("m", 1, time.Now().UnixMilli())...))
	testkit.Eventually(b.t, "a tenant's token lets it write", func() error {
		if status, text := b.post(0, "", raw); status != 401 {
			return fmt.Errorf("without a token: %d %s", status, text)
		}
		if status, text := b.post(0, "", raw, "Authorization", "Bearer "+e.Writer); status/100 != 2 {
			return errors.New(text)
		}
		return nil
	})
	require.Equal(b.t, map[string]float64{"{}": 1}, b.query(0, "-t", "fresh", "count(m)"))
}
