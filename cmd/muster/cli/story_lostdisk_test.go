package cli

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

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
)

// lostDisk is a cluster whose node n3 has lost its disk.
type lostDisk struct {
	*bed
	now     int64
	samples int
	store   uint32 // the lost one
}

const lastNode = 2 // n3

// loseDisk writes samples to blocks and to the heads, and lets n3 join again with an empty disk.
func loseDisk(t *testing.T, nodes int, change ...func(*server.Config)) *lostDisk {
	now := time.Now().Truncate(time.Minute).UnixMilli() - 1 // the cut below ends with a minute, as a window does
	l := &lostDisk{bed: slottedBed(t, nodes, 3, fewSlots, append(change, func(c *server.Config) { c.RepairSettle = 500 * time.Millisecond })...), now: now}
	l.put(90)
	l.put(30)
	for i := range l.nodes {
		l.cutTenant(i, "a")
		if shipper := l.nodes[i].node.Shipper; shipper != nil {
			_, err := shipper.Sync(t.Context())
			require.NoError(t, err)
		}
	}
	l.put(0)
	l.store = l.nodes[0].node.Cluster.State().Member("n3").GetStore()
	l.stop(lastNode)
	l.put(1)
	require.NoError(t, os.RemoveAll(l.nodes[lastNode].cfg.DataDir))
	l.start(lastNode)
	token := strings.TrimSpace(l.cli(0, "token", "create", "--role", "node"))
	l.cli(lastNode, "cluster", "join", "--replace", "--token", token, l.nodes[0].node.Door.Addr().String())
	return l
}

// put writes samples that are some minutes old.
func (l *lostDisk) put(minutes int64) {
	l.t.Helper()
	l.write(0, "a", batch("m", 200, l.now-minutes*60_000)...)
	l.samples += 200
}

// sealed is an error until the lost store's samples are here again.
func (l *lostDisk) sealed() error {
	st := l.nodes[0].node.Cluster.State()
	lost := st.Store(1).GetId()
	for _, s := range st.Stores() {
		if s.GetNumber() == l.store {
			lost = s.GetId()
		}
	}
	seal := l.nodes[lastNode].node.Adopted.Sealed(adopted.StoreID(lost))
	switch {
	case seal == nil:
		return errors.New("n3 has nothing of the lost store yet")
	case len(seal.Fetching) > 0:
		return fmt.Errorf("n3 still fetches %v", seal.Fetching)
	}
	return nil
}

// complete asks some nodes, without --partial.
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

// removeForGood removes a node that has stopped.
func (l *lostDisk) removeForGood(i int) {
	l.t.Helper()
	testkit.Eventually(l.t, "n2 is removed", func() error {
		if _, msg, code := l.try(0, "cluster", "remove", l.nodes[i].cfg.Name, "--force"); code != 0 {
			return errors.New(msg) // it counts as silent after a moment
		}
		return nil
	})
}

// samplesOfReplica counts the samples of a node in the bucket.
func samplesOfReplica(t *testing.T, bucket, node string) (n int) {
	t.Helper()
	metas, err := filepath.Glob(filepath.Join(bucket, "*", "meta.json"))
	require.NoError(t, err)
	for _, m := range metas {
		var meta struct {
			Stats  struct{ NumSamples int }
			Thanos struct{ Labels map[string]string }
		}
		require.NoError(t, json.Unmarshal([]byte(readText(t, m)), &meta))
		if meta.Thanos.Labels["receive_replica"] == node {
			n += meta.Stats.NumSamples
		}
	}
	return n
}

// TestALostDiskComesBack empties the disk of n3. It gets everything from the others, and uploads only
// the samples of their heads. Then n2 is removed by force, and answers are complete.
func TestALostDiskComesBack(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket := t.TempDir()
		l := loseDisk(t, 3, func(c *server.Config) {
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
			c.BlockDuration = 10 * time.Minute // the blocks and the heads share no window
		})
		testkit.Eventually(l.t, "the disk is rebuilt", l.sealed)
		l.settle()
		l.complete(0, 1, 2)
		l.stop(1)
		l.removeForGood(1)
		l.complete(0, 2)
		for _, i := range []int{0, lastNode} {
			l.cutTenant(i, "a")
			_, err := l.nodes[i].node.Shipper.Sync(t.Context())
			require.NoError(t, err)
		}
		require.Equal(t, l.samples, samplesOfReplica(t, bucket, "n1"))
		require.Equal(t, l.samples, samplesOfReplica(t, bucket, "n3"), "each sample once: half from the lost disk, half rebuilt")
	})
}

// While the bucket is unavailable, neither the retention nor the end of the custody may delete rebuilt samples.
func TestRebuiltSamplesWaitForTheBucket(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket := filepath.Join(t.TempDir(), "bucket")
		l := loseDisk(t, 3, func(c *server.Config) {
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
			c.BlockDuration = 10 * time.Minute
		})
		require.NoError(t, os.Rename(bucket, bucket+".away"))
		require.NoError(t, os.WriteFile(bucket, nil, 0o600))
		testkit.Eventually(l.t, "the disk is rebuilt", l.sealed)
		n3 := l.nodes[lastNode].node
		lost := n3.Adopted.StoreIDs()[0]
		require.NoError(t, n3.Adopted.Expire(func(tsdb.Key) (time.Duration, bool) { return time.Millisecond, false }))
		require.NoError(t, n3.Adopted.Drop(lost, nil))

		require.NoError(t, errors.Join(os.Remove(bucket), os.Rename(bucket+".away", bucket)))
		testkit.Eventually(l.t, "the rebuilt blocks are uploaded", func() error {
			_, err := n3.Shipper.Sync(t.Context())
			return err
		})
		require.Equal(t, l.samples, samplesOfReplica(t, bucket, "n3"))
	})
}
