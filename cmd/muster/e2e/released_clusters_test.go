package e2e

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/upgrade/rollout"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// recordedCluster unpacks an archive of a killed cluster into a bed whose nodes have the recorded addresses. Two tests
// must not open one archive at the same time.
func recordedCluster(t *testing.T, name string) (*bed, *rollout.Inventory) {
	t.Helper()
	b := emptyBed(t, 0)
	inventory, err := rollout.Unpack(filepath.Join(releasedIn, "clusters", name+".tar.gz"), b.dir)
	require.NoError(t, err)
	var run struct {
		BootID string `json:"boot_id"`
	}
	require.NoError(t, durable.ReadJSON(filepath.Join(b.dir, "n1", "tenants", "run.json"), &run))
	for _, host := range inventory.Hosts {
		b.net = host[:strings.LastIndexByte(host, '.')]
		b.add(func(c *server.Config) {
			c.Peer = net.JoinHostPort(host, strconv.Itoa(rollout.PeerPort))
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", filepath.Join(b.dir, rollout.BucketDir))
			c.Timing.Upgrade = time.Second
			c.BootID = run.BootID // with another ID, the kill would count as a power cut of all nodes
		})
	}
	return b, inventory
}

// requireRecordedAnswers checks that the given nodes respond as the release did.
func (b *bed) requireRecordedAnswers(answers []rollout.Answer, nodes ...int) {
	b.t.Helper()
	require.NotEmpty(b.t, answers)
	for _, i := range nodes {
		cli := func(_ context.Context, args ...string) (out, msg string, code int) { return b.try(i, args...) }
		require.Empty(b.t, rollout.CLI(cli).Changed(b.t.Context(), answers), "n%d", i+1)
	}
}

// awaitNewestVersion waits until n1 is at the newest cluster version.
func (b *bed) awaitNewestVersion() {
	b.t.Helper()
	testkit.Until(b.t, "the cluster is at the newest version", func() bool { return b.nodes[0].node.Cluster.State().Version() == state.NewestVersion })
}

// TestAKilledClusterOfEachReleaseOpens starts a recorded cluster, whose certificates have expired: first without
// one node, and then whole.
func TestAKilledClusterOfEachReleaseOpens(t *testing.T) {
	t.Parallel()
	for name, more := range map[string]func(*bed, *rollout.Inventory){
		"a312d2c-removed":   (*bed).checkAdoptedBlocksAreCopied,
		"a312d2c-removing":  (*bed).checkTheRemovalEnds,
		"a43bd5b-imported":  (*bed).checkTheBucket,
		"1fe69a2-compacted": (*bed).checkTheBucket,
		"799e947-exported":  (*bed).checkTheExport,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if strings.HasSuffix(name, "exported") {
				t.Run("with a dead member", func(t *testing.T) {
					b, inventory := recordedCluster(t, name)
					b.checkTheWayPastADeadMember(inventory)
				})
			}
			if strings.HasSuffix(name, "exported") || strings.HasSuffix(name, "removed") {
				t.Run("after a recovery", func(t *testing.T) {
					b, inventory := recordedCluster(t, name)
					b.checkARecovery(inventory)
				})
			}
			b, inventory := recordedCluster(t, name)
			b.checkTheHold()
			for i := range b.nodes {
				b.start(i)
			}
			b.requireRecordedAnswers(inventory.Answers, 0, 1, 2)
			b.awaitNewestVersion()
			b.requireRecordedAnswers(inventory.Answers, 0, 1, 2)
			more(b, inventory)
			b.requireRecordedAnswers(inventory.Queries(), 0, 1, 2)
		})
	}
}

func (b *bed) checkAdoptedBlocksAreCopied(*rollout.Inventory) {
	testkit.Until(b.t, "no member keeps the blocks of a removed node", func() bool {
		kept, err := filepath.Glob(filepath.Join(b.dir, "n[123]", "adopted", "*"))
		return err == nil && len(kept) == 0
	})
}

func (b *bed) checkTheRemovalEnds(inventory *rollout.Inventory) {
	b.cli(0, "settings", "set", "maintenance=false")
	testkit.Until(b.t, "n4 has left", func() bool { return b.nodes[0].node.Cluster.State().Member("n4") == nil })
	b.stop(3)
	b.checkAdoptedBlocksAreCopied(inventory)
}

func (b *bed) checkTheBucket(inventory *rollout.Inventory) {
	require.NotEmpty(b.t, inventory.InBucket)
	b.cli(0, "settings", "set", "history=read")
	for _, q := range inventory.InBucket {
		testkit.Eventually(b.t, "the bucket's samples are read", func() error {
			got, err := b.ask(1, "-t", q.Tenant, "--time", strconv.FormatInt(q.Time, 10), q.Expr)
			if err == nil && got["{}"] != q.Want {
				err = fmt.Errorf("%s is %v, want %v", q.Expr, got, q.Want)
			}
			return err
		})
	}
}

// checkTheExport repeats the recorded export, which lacks the newest samples, and compares it with a first export.
func (b *bed) checkTheExport(inventory *rollout.Inventory) {
	b.settle()
	old, fresh := filepath.Join(b.dir, rollout.ExportDir), filepath.Join(b.dir, "fresh")
	before := samplesInBlocks(b.t, old)
	require.NotEmpty(b.t, before)
	for _, dir := range []string{old, fresh} {
		b.succeed("tenant export team-a " + dir + " " + inventory.ExportFlags) // it fails until the old catalogue is replaced
	}
	require.Greater(b.t, len(samplesInBlocks(b.t, fresh)), len(before))
	require.Equal(b.t, samplesInBlocks(b.t, fresh), samplesInBlocks(b.t, old))
}
