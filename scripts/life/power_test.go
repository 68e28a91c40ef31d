package life

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"syscall"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit/powercut"
	waljournal "github.com/muster-metrics/muster/tsdb/journal"
)

// syncInterval is how long a sample may stay unsynced, if its tenant has durability: write. Stretched timing
// prolongs it, like the interval of every periodic job.
const syncInterval = 10 * time.Second

// fsync replaces the fsync of the node's WAL, WBL and journal files.
func (n *node) fsync(path string) error {
	if record := n.recordSync.Load(); record != nil {
		return (*record)(path)
	}
	return nil
}

// watchDisk treats the node's logs as durable, and records its fsyncs from now on. Recording them all
// the time would grow the heap.
func (c *cluster) watchDisk(n *node) *powercut.Disk {
	synctest.Wait()
	disk := &powercut.Disk{}
	for _, pattern := range []string{"*/w[ab]l", waljournal.DirName} {
		dirs, err := filepath.Glob(filepath.Join(n.cfg.DataDir, "tenants", pattern))
		require.NoError(c.t, err)
		for _, dir := range dirs {
			require.NoError(c.t, disk.SyncAll(dir))
		}
	}
	_, record := disk.Start()
	n.recordSync.Store(&record)
	return disk
}

// cutPower cuts the power of all nodes or, except the first time, of one node. New series got samples in the WAL and
// the WBL seconds before, and more are being written. The first cut loses every unsynced byte, and later
// ones truncate each file independently. More new series and another restart follow, because Prometheus may reuse
// the series references that the WAL has lost.
func (x *chaos) cutPower() {
	x.await("the cluster is healthy", recoveryTimeout, x.checkHealthy)
	count := len(x.nodes)
	if x.hadPowerCut && x.oneIn(2) {
		count = 1
	}
	isFirst := !x.hadPowerCut
	x.hadPowerCut = true
	nodes, disks := x.some(count), map[*node]*powercut.Disk{}
	for _, n := range nodes {
		disks[n] = x.watchDisk(n)
	}
	for _, pause := range []time.Duration{x.scrape, syncInterval, syncInterval / 5} {
		for _, t := range x.tenants {
			t.sendNewSeries(0, time.Minute)
		}
		x.sleep(x.upTo(pause))
	}
	x.interruptWrites(nodes)
	cut := time.Now()
	for _, t := range x.tenants {
		if t.unsynced && (len(nodes) > 1 || !t.hasThreeReplicas()) {
			t.loseResults(cut, cut)
		}
	}
	x.kill(nodes...)
	for _, n := range nodes {
		n.cfg.BootID = cut.String()
		lengths := rand.New(rand.NewPCG(x.random.Uint64(), 0))
		if isFirst {
			lengths = nil // random lengths rarely lose a sample on all of its replicas
		}
		require.NoError(x.t, disks[n].Cut(n.cfg.DataDir, lengths))
	}
	x.outage(fmt.Sprintf("%v lose power", nodes), len(nodes) == 1)
	for _, n := range nodes {
		for _, t := range x.tenants {
			t.losePower(cut, len(nodes))
		}
		x.start(n)
		x.sleep(x.upTo(2 * time.Minute))
	}
	x.await("the cluster is healthy", recoveryTimeout, x.checkHealthy)
	for _, t := range x.tenants {
		t.sendNewSeries(0)
	}
	x.sleep(time.Minute)
	for _, n := range nodes {
		x.note("%s restarts", n)
		x.stop(n)
		x.start(n)
		x.await("the node is ready", recoveryTimeout, n.run.Ready.Err)
	}
	x.readAll(nodes[0])
}

// interruptWrites sends new series while the next sync of each node's journal hangs. It fails when the nodes are killed.
func (x *chaos) interruptWrites(nodes []*node) {
	for _, n := range nodes {
		record := *n.recordSync.Load()
		n.recordSync.Store(new(func(path string) error {
			if filepath.Base(filepath.Dir(path)) != waljournal.DirName {
				return record(path)
			}
			for !n.log.killed.Load() {
				time.Sleep(time.Millisecond)
			}
			return syscall.EIO
		}))
	}
	for _, t := range x.tenants {
		t.sendNewSeries(0, time.Minute)
	}
	x.sleep(50 * time.Millisecond)
}

// losePower marks the samples as at risk that a power cut of so many nodes can have destroyed, and allows
// a warning for the times up to now. A tenant with the default durability gets neither.
func (t *tenant) losePower(cut time.Time, nodes int) {
	if nodes == 1 && t.hasThreeReplicas() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastCut = time.Now().Add(lossReach)
	if !t.unsynced {
		return
	}
	t.cutUntil = t.lastCut
	for i, s := range t.ledger {
		if s.acked >= cut.Add(-t.cluster.timing.Interval(syncInterval)).UnixMilli() && s.acked <= cut.UnixMilli() && (nodes > 1 || s.copies < 3) {
			t.ledger[i].atRisk = true
		}
	}
}
