package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

func shortBlocks(c *server.Config) { c.BlockDuration = 10 * time.Second }

// oldBlock creates a tenant with a retention of 30 days, and a block of the given age on each
// of up to three replicas.
func (b *bed) oldBlock(tenant string, age time.Duration) {
	b.t.Helper()
	b.cli(0, "tenant", "create", tenant, "--retention", "30d", "--out-of-order-window", "20d")
	b.write(0, tenant, batch("m", 1, time.Now().Add(-age).UnixMilli())...)
	testkit.Eventually(b.t, "each replica has a block of "+tenant, func() error {
		for _, n := range b.nodes {
			key := tsdb.Key{Tenant: tenant, Incarnation: n.node.Cluster.State().Tenant(tenant).GetIncarnation()}
			if err := n.node.TSDB.Cut(b.t.Context(), key); err != nil {
				return err
			}
		}
		return b.hasBlocks(tenant, min(len(b.nodes), 3))
	})
}

// hasBlocks returns an error unless the tenant has the wanted number of blocks, summed over all
// nodes.
func (b *bed) hasBlocks(tenant string, want int) error {
	recent, _ := filepath.Glob(filepath.Join(b.dir, "*", "tenants", tenant+".*", "*", "meta.json"))
	archived, _ := filepath.Glob(filepath.Join(b.dir, "*", "tenants", tenant+".*", "archive", "*", "meta.json"))
	if have := len(recent) + len(archived); have != want {
		return fmt.Errorf("%s has %d blocks, want %d", tenant, have, want)
	}
	return nil
}

// The tenant "hurried" is a control: the deletion of its blocks proves that the nodes have applied
// retention, while tenant "a" must keep its blocks.
func TestAShorterRetentionCanBeUndone(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots, shortBlocks)
		b.oldBlock("a", 10*time.Hour)
		b.oldBlock("hurried", 10*time.Hour)
		for _, args := range [][]string{{"--dry-run"}, {}} {
			_, msg, code := b.try(1, append([]string{"tenant", "set", "a", "--retention", "6m"}, args...)...)
			require.Zero(t, code, msg)
			for _, want := range []string{"from 30d to 6m", "in 3 blocks, of which 3 are not in a bucket", "The deletion is delayed until", "`muster tenant set a --retention 30d` undoes"} {
				require.Contains(t, msg, want)
			}
		}
		b.cli(1, "tenant", "set", "hurried", "--retention", "6m")
		_, msg, _ := b.try(1, "tenant", "set", "hurried", "--now")
		require.Contains(t, msg, "cannot be undone")
		testkit.Eventually(b.t, "--now deletes", func() error { return b.hasBlocks("hurried", 0) })
		b.cli(2, "tenant", "set", "a", "--retention", "30d")
		require.Equal(t, map[string]float64{"{}": 1}, b.query(0, "-t", "a", "sum(count_over_time(m[1d]))"))

		b.cli(0, "settings", "set", "deletion_delay=1s")
		b.cli(0, "tenant", "set", "a", "--retention", "6m")
		testkit.Eventually(b.t, "the delay is over", func() error { return b.hasBlocks("a", 0) })
	})
}

func TestOtherCommandsSayWhatAShorterRetentionDeletes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots, shortBlocks)
		b.oldBlock("a", 10*time.Hour)
		file := filepath.Join(b.dir, "tenants.yaml")
		require.NoError(t, os.WriteFile(file, []byte("- {id: a}\n"), 0o600))
		_, msg, _ := b.try(0, "tenant", "apply", "-f", file, "--now")
		require.Contains(t, msg, "tenant a drops from 30d to 15d")
		require.Contains(t, msg, "0 B in 0 blocks")
		_, msg, _ = b.try(0, "settings", "set", "tenant_defaults.retention=6m", "--dry-run")
		require.Contains(t, msg, "would drop from 15d to 6m")
		require.Contains(t, msg, "in 1 blocks")
		b.cli(0, "settings", "set", "tenant_defaults.retention=6m", "--now")
		testkit.Eventually(b.t, "the block is deleted", func() error { return b.hasBlocks("a", 0) })
	})
}

// After a reboot, the node's clock is three days ahead of the time it last recorded. A block that
// had expired by the recorded time is deleted, but a block that has expired only by the new clock
// is kept.
func TestAClockThatIsAheadAfterABootDeletesNothing(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots, shortBlocks)
		b.oldBlock("recent", 50*time.Hour)
		b.oldBlock("old", 10*24*time.Hour)
		b.stop(0)
		saved := fmt.Appendf(nil, `{"settled_ms": %d}`, time.Now().Add(-72*time.Hour).UnixMilli())
		require.NoError(t, os.WriteFile(filepath.Join(b.nodes[0].cfg.DataDir, "raft", "clock.json"), saved, 0o600))
		b.start(0)
		b.settle()
		b.cli(0, "tenant", "set", "recent", "--retention", "2d", "--now")
		b.cli(0, "tenant", "set", "old", "--retention", "2d", "--now")
		testkit.Eventually(b.t, "the old block is deleted", func() error { return b.hasBlocks("old", 0) })
		b.stop(0) // stopping the node waits until retention has been applied to all tenants
		require.NoError(t, b.hasBlocks("recent", 1))
	})
}
