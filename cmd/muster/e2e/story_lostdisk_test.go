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

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// lostDisk is a cluster whose node n3 has lost its disk.
type lostDisk struct {
	*bed
	now     int64
	samples int
}

const lastNode = 2 // index of n3

// loseDisk writes samples to blocks and to the heads, then rejoins n3 with an empty disk.
func loseDisk(t *testing.T, nodes int, change ...func(*server.Config)) *lostDisk {
	now := time.Now().Truncate(time.Minute).UnixMilli() - 1 // end the samples just before a minute boundary, so that the blocks compacted from them end on one, as regular blocks do
	l := &lostDisk{bed: slottedBed(t, nodes, 3, fewSlots, append(change, func(c *server.Config) { c.RepairSettle = 500 * time.Millisecond })...), now: now}
	l.put(90)
	l.put(30)
	for i := range l.nodes {
		l.cutTenant(i, "a")
		if bucket := l.nodes[i].node.Bucket; bucket != nil {
			_, err := bucket.Shipper.Sync(t.Context())
			require.NoError(t, err)
		}
	}
	l.put(0)
	l.stop(lastNode)
	l.put(15)
	require.NoError(t, os.RemoveAll(l.nodes[lastNode].cfg.DataDir))
	l.start(lastNode)
	token := strings.TrimSpace(l.cli(0, "token", "create", "--role", "node"))
	l.cli(lastNode, "cluster", "join", "--replace", "--token", token, l.nodes[0].node.Door.Addr().String())
	return l
}

// put writes samples that are the given number of minutes old.
func (l *lostDisk) put(minutes int64) {
	l.t.Helper()
	l.write(0, "a", batch("m", 200, l.now-minutes*60_000)...)
	l.samples += 200
}

// copied waits until n3 has finished copying.
func (l *lostDisk) copied() {
	l.t.Helper()
	testkit.Until(l.t, "n3 has copied its samples", func() bool {
		return len(matches(l.t, filepath.Join(l.nodes[lastNode].cfg.DataDir, "backfill.json"))) > 0
	})
	l.settle()
}

// complete checks that a query without --partial returns all samples on each of the
// given nodes.
func (l *lostDisk) complete(nodes ...int) {
	l.t.Helper()
	for _, i := range nodes {
		testkit.Eventually(l.t, "a complete answer", func() error {
			got, err := l.ask(i, "-t", "a", fmt.Sprintf("sum(count_over_time(m[3h] @ %d))", l.now/1000+120))
			if err == nil {
				require.Equal(l.t, map[string]float64{"{}": float64(l.samples)}, got, "n%d", i+1)
			}
			return err
		})
	}
}

// removeForGood removes a stopped node with --force.
func (l *lostDisk) removeForGood(i int) {
	l.t.Helper()
	testkit.Eventually(l.t, "n2 is removed", func() error {
		if _, msg, code := l.try(0, "cluster", "remove", l.nodes[i].cfg.Name, "--force"); code != 0 {
			return errors.New(msg) // retry until the leader considers the node down
		}
		return nil
	})
}

// uploadedSamples counts the samples in all blocks of the bucket.
func uploadedSamples(t *testing.T, bucket string) (n int) {
	t.Helper()
	for _, m := range bucketMetas(t, bucket) {
		n += int(m.Stats.NumSamples)
	}
	return n
}

// TestALostDiskComesBack wipes the disk of n3. n3 copies all samples from the other nodes, and
// none of them is uploaded twice. Then n2 is removed by force, and query
// results must be complete.
func TestALostDiskComesBack(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket := t.TempDir()
		l := loseDisk(t, 3, func(c *server.Config) {
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
			c.BlockDuration = 10 * time.Minute // a short block duration puts the compacted samples and the samples still in the head into separate block ranges
		})
		l.copied()
		l.complete(0, 1, 2)
		l.stop(1)
		l.removeForGood(1)
		l.complete(0, 2)
		for _, i := range []int{0, lastNode} {
			l.cutTenant(i, "a")
			_, err := l.nodes[i].node.Bucket.Shipper.Sync(t.Context())
			require.NoError(t, err)
		}
		require.Equal(t, l.samples, uploadedSamples(t, bucket))
	})
}

// While the bucket is unavailable, the retention must not delete copied samples.
func TestBackfilledSamplesWaitForTheBucket(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		// Only n3 loses access to the bucket, which it reaches through its own symlink. If the copying's
		// source nodes lost access too, they would stop reporting their blocks as uploaded, and n3 would
		// upload those samples a second time.
		bucket, link := t.TempDir(), filepath.Join(t.TempDir(), "bucket")
		require.NoError(t, os.Symlink(bucket, link))
		l := loseDisk(t, 3, func(c *server.Config) {
			dir := bucket
			if c.Name == "n3" {
				dir = link
			}
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", dir)
			c.BlockDuration = 10 * time.Minute
		})
		require.NoError(t, os.WriteFile(link+".file", nil, 0o600))
		require.NoError(t, os.Rename(link+".file", link))
		l.copied()
		l.cli(0, "tenant", "set", "a", "--retention", "6m", "--now")
		<-time.After(20 * time.Second) // nodes apply retention every 15 s

		require.NoError(t, errors.Join(os.Symlink(bucket, link+".new"), os.Rename(link+".new", link)))
		testkit.Eventually(l.t, "the copied blocks are uploaded", func() error {
			_, err := l.nodes[lastNode].node.Bucket.Shipper.Sync(t.Context())
			return err
		})
		require.Equal(t, l.samples, uploadedSamples(t, bucket))
	})
}

// replaceDisk gives a node an empty disk.
func (l *lostDisk) replaceDisk(i int) {
	l.t.Helper()
	l.stop(i)
	require.NoError(l.t, os.RemoveAll(l.nodes[i].cfg.DataDir))
	l.start(i)
	token := strings.TrimSpace(l.cli(0, "token", "create", "--role", "node"))
	l.cli(i, "cluster", "join", "--replace", "--token", token, l.nodes[0].node.Door.Addr().String(), "-o", "json")
}

// awaitCopying waits until the status shows the copying to node i in the given state.
func (l *lostDisk) awaitCopying(i int, state string) (repair *clusterstatus.Repair) {
	l.t.Helper()
	testkit.Eventually(l.t, "the copying is "+state, func() error {
		<-time.After(time.Second)
		var st clusterstatus.Status
		out, _, _ := l.try(0, "cluster", "status", "-o", "json")
		if json.Unmarshal([]byte(out), &st) == nil && !st.Healthy {
			repair = st.Nodes[i].Repair
		}
		if repair == nil || !repair.Copying || repair.State != state {
			return errors.New(out)
		}
		return nil
	})
	return repair
}

// The disk of n4 is replaced while n5 is drained and stopped, so n4's slots cannot all be handed
// over to its new store. Slots that n5 never held are still copied, and the status shows why
// the remaining slots are blocked.
func TestABackfillThatWaitsForANodeIsShown(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		l := &lostDisk{bed: slottedBed(t, 5, 3, fewSlots), now: time.Now().UnixMilli()}
		l.put(0)
		l.cli(0, "cluster", "drain", "n5")
		l.stop(4)
		l.replaceDisk(3)
		testkit.Within(t, time.Minute, "n4 has copied some slots", func() bool {
			<-time.After(time.Second)
			return len(l.storeDoor(3, "m")) > 0
		})
		require.Contains(t, l.awaitCopying(3, "pending").Text, "the copying for the lost disk of n4 is waiting: n5 ")
		l.start(4)
		l.settle()
		l.complete(0, 3)
	})
}

// With two replicas, a lost disk can mean lost samples, so the copying cannot finish until the
// operator accepts the loss.
func TestStatusAndMetricsShowAnUnfinishedBackfill(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		l := &lostDisk{bed: slottedBed(t, 3, 2, fewSlots), now: time.Now().UnixMilli()}
		l.put(0)
		l.replaceDisk(lastNode)
		require.Contains(t, l.awaitCopying(lastNode, "waiting").Text, "n3 is copying ")
		require.Less(t, l.gauge(lastNode, "muster_backfill_progress_ratio"), 1.0)
		l.cli(0, "cluster", "accept-loss")
		l.settle()
		testkit.Until(t, "the copying is done", func() bool { return l.gauge(lastNode, "muster_backfill_progress_ratio") == 1 })
		require.Zero(t, l.gauge(lastNode, "muster_backfill_remaining_seconds"))
	})
}

func (l *lostDisk) gauge(i int, name string) float64 {
	l.t.Helper()
	families, err := l.nodes[i].node.Reg.Gather()
	require.NoError(l.t, err)
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	l.t.Fatalf("no metric %s", name)
	return 0
}
