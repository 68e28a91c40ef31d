package life

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// mistakes lists the actions of this file. Each run of several days has at least one.
var mistakes = []string{"copy", "revert", "vanish", "switch", "quota"}

// listingTimeout is the time in which all nodes get a new catalogue.
const listingTimeout = 20 * time.Minute

// alarms returns the problems and warnings of a node's status.
func (c *cluster) alarms(n *node) string {
	var status clusterstatus.Status
	c.await("the status is shown", time.Hour, func() error {
		out, _ := c.try(n, "cluster", "status", "-o", "json") // An unhealthy cluster has an exit code.
		return json.Unmarshal([]byte(out), &status)
	})
	return strings.Join(slices.Concat(status.Problems, status.Warnings), "\n")
}

// awaitAlarm waits until a node's status has, or no longer has, a text.
func (c *cluster) awaitAlarm(n *node, text string, shown bool, timeout time.Duration) {
	c.await(fmt.Sprintf("%q in the status is %v", text, shown), timeout, func() error {
		if all := c.alarms(n); strings.Contains(all, text) != shown {
			return fmt.Errorf("the alarms are %q", all)
		}
		return nil
	})
}

// resumeBucket lets a recovered cluster change the bucket again, by a command or by waiting.
func (x *chaos) resumeBucket() {
	if !x.oneIn(3) {
		x.must(x.nodes[0], "bucket", "take-over")
	}
	x.awaitAlarm(x.nodes[0], "another instance", false, deletionDelay+time.Hour)
}

// tenantWithOldBlock creates a temporary tenant, and returns it with the directory of a block that only the bucket has.
func (x *chaos) tenantWithOldBlock() (*tenant, string) {
	n := x.historyNode()
	t := x.createTemporary(&tenant{ring: "default", shards: "1"})
	dir := filepath.Join(x.Dir, "import")
	require.NoError(x.t, t.foreignBlock(testkit.Epoch.Add(-20*day)).Write(dir))
	x.must(n, "bucket", "import", "--tenant", t.name, dir)
	require.NoError(x.t, os.RemoveAll(dir))
	t.expectImports(time.Now().UnixMilli())
	synctest.Wait()
	blocks, _ := apitest.ListBlocks(x.bucket())
	i := slices.IndexFunc(blocks, func(b apitest.Block) bool { return t.ownsBlock(b) && b.MaxTime < testkit.Epoch.Add(-day).UnixMilli() })
	return t, x.blockDir(blocks[i])
}

// expectImports sets the time from which results must have the imported samples. With 0, they may lack them.
func (t *tenant) expectImports(from int64) {
	t.change(func() {
		for i := range t.imported {
			t.imported[i].acked = from
		}
	})
}

// readAllHistory reads all samples on each node that reads the bucket.
func (c *cluster) readAllHistory() {
	for _, n := range c.running() {
		if c.readsBucket(n) {
			c.readHistory(n)
		}
	}
}

// runCopy rehearses a restore with the cluster's bucket, and tidies up by deleting the tenants.
func (x *chaos) runCopy() {
	t, block := x.tenantWithOldBlock()
	backup := x.saveBackup()
	spare := x.newNode()
	spare.cfg.Alertmanagers = nil
	x.start(spare)
	defer x.stop(spare)
	x.note("a copy runs on %s", spare)
	x.must(spare, "cluster", "init", "--from-snapshot", backup)
	x.must(spare, "settings", "set", "deletion_delay=0")
	for _, one := range x.tenants {
		x.must(spare, "tenant", "delete", one.name, "--now")
	}
	x.sleep(2 * listingTimeout)
	if exists(filepath.Join(block, "deletion-mark.json")) {
		x.fail("the copy has marked a block of tenant %s", t.name)
	}
	x.awaitAlarm(spare, "has been using it", true, time.Minute)
	x.awaitAlarm(x.nodes[0], "another instance", false, time.Minute)
	x.stop(spare)
	require.NoError(x.t, os.RemoveAll(spare.cfg.DataDir))
	x.awaitHistory(t)
	x.purge(t)
}

// revertRetention corrects a bucket retention after it has marked a block.
func (x *chaos) revertRetention() {
	t, block := x.tenantWithOldBlock()
	awaitMark := func(want bool) {
		x.await(fmt.Sprint("the mark's existence is ", want), deletionDelay+2*listingTimeout, func() error { // A recovery suspends the retention.
			if exists(filepath.Join(block, "deletion-mark.json")) != want {
				return errors.New("it is not")
			}
			return nil
		})
	}
	t.expectImports(0)
	x.operate("tenant", "set", t.name, "--bucket-retention", "3d", "--now")
	awaitMark(true)
	x.operate("tenant", "set", t.name, "--bucket-retention", "300d")
	t.expectImports(time.Now().UnixMilli())
	x.sleep(2 * time.Second)
	x.readAllHistory()
	awaitMark(false)
	x.awaitHistory(t)
	x.purge(t)
}

// loseBlocks deletes a block that only the bucket has, and then a block whose samples the nodes have.
func (x *chaos) loseBlocks() {
	t, block := x.tenantWithOldBlock()
	x.note("the imported block of tenant %s vanishes", t.name)
	require.NoError(x.t, os.RemoveAll(block))
	x.sleep(listingTimeout)
	x.readAllHistory()
	x.awaitAlarm(x.nodes[0], filepath.Base(block), true, listingTimeout)
	x.purge(t)

	t = x.tenants[0]
	onNodes := max(t.horizon()+2*blockDuration.Milliseconds(), x.droppable.Load(), t.lostUntil.UnixMilli(), t.lastCut.UnixMilli())
	synctest.Wait()
	blocks, _ := apitest.ListBlocks(x.bucket())
	for _, b := range slices.Backward(blocks) {
		mayBeImported := slices.ContainsFunc(t.imported, func(s scrape) bool { return s.at >= b.MinTime })
		if t.ownsBlock(b) && b.MinTime > onNodes && len(b.Sources) == 1 && !b.IsMarkedFor(0) && !mayBeImported {
			x.note("block %s of tenant %s vanishes", b.ID, t.name)
			require.NoError(x.t, os.RemoveAll(x.blockDir(b)))
			break
		}
	}
	x.sleep(listingTimeout)
	x.awaitAlarm(x.nodes[0], "the bucket has lost", false, blockDuration)
}

// switchBucket restarts one node or all with an empty bucket, and reverts that while they still have their uploads.
func (x *chaos) switchBucket() {
	t, _ := x.tenantWithOldBlock()
	nodes := x.some(pick(x, []int{1, len(x.nodes)}))
	restartWith := func(dir string) {
		x.note("%v use the bucket %s", nodes, filepath.Base(dir))
		for _, n := range nodes {
			x.stop(n)
			n.cfg.Bucket = bucketIn(dir)
			x.start(n)
		}
	}
	wrong := filepath.Join(x.Dir, "empty")
	require.NoError(x.t, os.MkdirAll(wrong, 0o700))
	restartWith(wrong)
	x.sleep(listingTimeout)
	x.readAllHistory()
	alarm := "the bucket has lost"
	if len(nodes) == 1 {
		alarm = "different bucket"
	}
	x.awaitAlarm(x.nodes[0], alarm, true, listingTimeout)
	restartWith(x.bucket())
	require.NoError(x.t, os.RemoveAll(wrong))
	x.sleep(listingTimeout)
	x.awaitAlarm(x.nodes[0], "the bucket has lost", false, blockTimeout)
	x.awaitHistory(t)
	x.purge(t)
}

// fillBucket lets the bucket refuse writes. Marked blocks must still be deleted.
func (x *chaos) fillBucket() {
	x.await("the cluster is healthy", recoveryTimeout, x.checkHealthy)
	x.note("the bucket is full")
	x.bucketFaults.Full.Store(true)
	x.sleep(watchInterval + maxOverdue + x.upTo(x.pause))
	x.readAllHistory()
	x.awaitAlarm(x.nodes[0], "quota", true, time.Minute)
	if x.isManaged() {
		x.await("no deletion of a block is overdue", time.Hour, x.checkSwept)
	}
	x.bucketFaults.Full.Store(false)
}
