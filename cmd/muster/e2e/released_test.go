package e2e

import (
	"context"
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
			require.NotEmpty(t, inventory.Answers)
			b.start(0)
			cli := func(_ context.Context, args ...string) (out, msg string, code int) { return b.try(0, args...) }
			require.Empty(t, rollout.CLI(cli).Changed(t.Context(), inventory.Answers))
			b.settle()
			require.Greater(t, time.Until(b.nodes[0].node.Cluster.Credentials().Expires()), time.Hour, "a certificate that had run out is renewed")
			testkit.Eventually(b.t, "the cluster speaks the newest version", func() error {
				if now, newest := b.nodes[0].node.Cluster.State().Version(), uint32(state.NewestVersion); now != newest {
					return fmt.Errorf("%d, want %d", now, newest)
				}
				return nil
			})
			require.Empty(t, rollout.CLI(cli).Changed(t.Context(), inventory.Answers))
			daily, err := filepath.Glob(filepath.Join(b.nodes[0].cfg.DataDir, "snapshots", "*.snapshot"))
			require.NoError(t, err)
			require.NotEmpty(t, daily)
			b.cli(0, "snapshot", "restore", daily[0], "--dry-run")
			b.checkOldTokens(inventory)
		})
	}
}

// checkOldTokens checks that the tokens issued by the old release are accepted.
func (b *bed) checkOldTokens(e *rollout.Inventory) {
	b.t.Helper()
	file := filepath.Join(b.dir, "operator.token")
	require.NoError(b.t, os.WriteFile(file, []byte(e.Operator), 0o600))
	out := b.cli(0, "settings", "set", "tenant_auth=token", "--server", "https://"+b.nodes[0].cfg.HTTP, "--token-file", file, "-o", "json")
	require.True(b.t, json.Valid([]byte(out)), out)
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

func TestSeriesCommandsNeedClusterVersion6(t *testing.T) {
	t.Parallel()
	b := emptyBed(t, 1, func(c *server.Config) { c.BlockDuration, c.Timing.Upgrade = rollout.BlockDuration, time.Hour })
	_, err := rollout.Unpack(filepath.Join(releasedIn, "373525d.tar.gz"), b.dir)
	require.NoError(t, err)
	b.start(0)
	b.cli(0, "tenant", "create", "new")
	for _, line := range []string{"delete m", "delete m --dry-run", "undelete 1", "forget 1", "forget 1 --force", "deletions"} {
		_, msg, code := b.try(0, wordsOf("series "+line+" -t new")...)
		require.Equal(t, exitConflict, code, "%s: %s", line, msg)
		require.Contains(t, msg, "needs cluster version 6")
		require.Contains(t, msg, "upgrade all members")
	}
}
