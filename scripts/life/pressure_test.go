package life

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

const (
	// nearlyFull is a free disk space at which a node drops blocks, and full is a free disk space at which
	// it also refuses samples.
	nearlyFull, full = 400 << 20, 200 << 20
	// memoryBudget is so large that the real memory use of the simulation does not matter.
	memoryBudget = 1 << 36
	// minDropAge is the age below which no block is dropped.
	minDropAge = 2 * blockDuration
)

// disks holds the simulated free space of the nodes with a full disk, by data directory.
type disks struct{ free sync.Map }

func (d *disks) freeBytes(dir string) (free int64, ok bool) {
	d.free.Range(func(data, bytes any) bool {
		free, ok = bytes.(int64), strings.HasPrefix(dir, data.(string)+string(filepath.Separator))
		return !ok
	})
	return free, ok
}

// fill sets the free disk space of the nodes, however many blocks they drop, until the returned function
// is called.
func (c *cluster) fill(free int64, nodes ...*node) (empty func()) {
	c.note("%v have %d MiB free", nodes, free>>20)
	c.droppable.Store(math.MaxInt64)
	for _, n := range nodes {
		c.disks.free.Store(n.cfg.DataDir, free)
	}
	return func() {
		c.disks.free.Clear()
		c.droppable.Store(time.Now().Add(c.timing.Patience - minDropAge).UnixMilli()) // a proposal may be in flight
	}
}

// fillDisks fills the disks of one node or of all nodes, sometimes during a bucket outage or with a
// crash. The nodes must drop their uploaded blocks, and no sample that only they have.
func (x *chaos) fillDisks() {
	nodes, free := x.some(1), pick(x, []int64{nearlyFull, full})
	if x.oneIn(3) {
		nodes, free = x.some(len(x.nodes)), nearlyFull
	}
	if free == full {
		x.setFault(faultFull, true, nodes...)
		defer x.setFault(faultFull, false, nodes...)
	}
	began, empty := time.Now(), x.fill(free, nodes...)
	if x.oneIn(3) {
		x.sleep(x.upTo(2 * time.Minute))
		x.crash(nodes[0])
	}
	if x.oneIn(3) {
		x.bucketOutage()
	} else {
		x.outage("the disks are full", true)
	}
	x.await("the uploaded blocks are dropped", blockTimeout, func() error { return x.checkDropped(nodes, began) })
	if free == nearlyFull {
		x.await("the senders have no backlog", time.Hour, x.checkBacklogs)
	}
	x.await("each sample is on a node or in the bucket", time.Hour, x.checkKept)
	empty()
}

// checkDropped returns an error if one of the nodes has an archived block that was old enough to be
// dropped at the given time, and had been written by then.
func (c *cluster) checkDropped(nodes []*node, at time.Time) error {
	for _, n := range nodes {
		for _, key := range n.run.TSDB.Keys() {
			blocks, _ := tsdb.BlocksIn(n.run.TSDB.Path(key))
			for _, b := range blocks {
				if filepath.Base(filepath.Dir(b.Dir)) == tsdb.ArchiveName && b.MaxTime <= at.Add(-minDropAge).UnixMilli() && b.ULID.Timestamp().Before(at) {
					return fmt.Errorf("%s still has the block %s", n, b.Dir)
				}
			}
		}
	}
	return nil
}

// checkKept returns an error if an unexpired sample is neither on a node nor in the bucket.
func (c *cluster) checkKept() error {
	synctest.Wait() // A compaction could replace a block between the listing and the read.
	for _, t := range c.tenants {
		samples, now := found{}, time.Now().UnixMilli()
		for _, n := range c.nodes {
			if err := t.collectNode(n, samples); err != nil {
				return err
			}
		}
		blocks, err := apitest.ListBlocks(c.bucket()) // read after the nodes, which may drop a block meanwhile
		if err != nil {
			return err
		}
		for _, b := range blocks {
			if t.ownsBlock(b) && b.MaxTime > t.horizon() && !b.IsMarkedFor(0) {
				if err := t.collectBlock(c.blockDir(b), samples); err != nil {
					return err
				}
			}
		}
		if _, err := t.compare(samples, expectation{from: t.horizon(), to: math.MaxInt64, ackedBefore: now}); err != nil {
			return err
		}
	}
	return nil
}

// checkDrop fails the test if a drop reaches later times than any full disk can explain. Otherwise it
// could excuse the absence of any sample.
func (t *tenant) checkDrop(before int64) {
	if limit := min(t.cluster.droppable.Load(), time.Now().Add(-minDropAge).UnixMilli()); before > max(limit, 0) {
		t.cluster.fail("samples of tenant %s are dropped before %s, which no full disk explains", t.name, age(time.UnixMilli(before)))
	}
}

// droppedBefore returns the time before which the tenant's samples need no replicas, because they
// were dropped.
func (t *tenant) droppedBefore() (before int64) {
	t.cluster.locked(func() {
		for _, n := range t.cluster.nodes {
			if n.run != nil {
				before = max(before, n.run.Cluster.State().Tenant(t.name).GetDrops().GetBeforeMs())
			}
		}
	})
	t.checkDrop(before)
	return before
}

var dropWarning = regexp.MustCompile(`^samples of tenant \w+ before (\S+) may be missing: a node `)

// excusedBefore returns the time before which a warning reports dropped samples, or 0 for another
// warning. The warning states whole seconds.
func (t *tenant) excusedBefore(warning string) int64 {
	match := dropWarning.FindStringSubmatch(warning)
	if match == nil {
		return 0
	}
	before, err := time.Parse(time.RFC3339, match[1])
	if err != nil {
		t.cluster.fail("%v", err)
	}
	t.checkDrop(before.UnixMilli())
	return before.Add(time.Second).UnixMilli()
}

// memoryReading is the memory use that a node measures.
type memoryReading struct {
	read atomic.Pointer[func() int64] // nil means that the node uses no memory
}

// collections returns a new number whenever time has passed, because a reading is always current. The real garbage
// collections can be hours of virtual time apart, whereas a node has one at least every two minutes.
func (*memoryReading) collections() uint64 {
	return uint64(time.Now().UnixNano())
}

func (m *memoryReading) inUse(bool) int64 {
	if read := m.read.Load(); read != nil {
		return (*read)()
	}
	return 0
}

// fillMemory makes a node measure a high memory use. If its series are the cause, it must free them and
// accept writes again by itself. Otherwise it compacts in vain for a while, which must lose nothing.
func (x *chaos) fillMemory() {
	n, percent := pick(x, x.nodes), pick(x, []int64{70, 80, 90})
	x.setFault(faultFull, true, n)
	defer x.setFault(faultFull, false, n)
	defer n.memory.read.Store(nil)
	if percent < 75 || x.oneIn(2) {
		n.memory.read.Store(new(func() int64 { return memoryBudget * percent / 100 }))
		x.outage(fmt.Sprintf("%s uses %d %% of its memory", n, percent), true)
		if x.oneIn(3) {
			x.crash(n)
		}
		return
	}
	x.await("the node is ready", recoveryTimeout, n.run.Ready.Err)
	x.note("the series of %s use %d %% of its memory", n, percent)
	var freed atomic.Bool
	db, series := n.run.TSDB, n.run.TSDB.HeadSeries()
	n.memory.read.Store(new(func() int64 {
		if freed.Load() || db.HeadSeries() <= series/2 {
			freed.Store(true)
			return 0
		}
		return memoryBudget * percent / 100
	}))
	x.await("the memory pressure has ended", 30*time.Minute, func() error {
		if !freed.Load() {
			return fmt.Errorf("%s has %d of %d series", n, db.HeadSeries(), series)
		}
		return nil
	})
}

// oldest returns the time of the tenant's oldest sample on a node.
func (t *tenant) oldest(n *node) int64 {
	return n.run.TSDB.Status(tsdb.Key{Tenant: t.name, Incarnation: n.run.Cluster.State().Tenant(t.name).GetIncarnation()}).MinTime
}

// TestDroppedBlocksStayDroppedAndAreNeverMissedSilently fills all disks but one, and later all. In the
// end it gives all nodes their control state of before the drop, as a restored backup would.
func TestDroppedBlocksStayDroppedAndAreNeverMissedSilently(t *testing.T) {
	simulate(t, stretched, 3, func(c *cluster) {
		kept := c.createTenant("kept", "default", "all", 10*day)
		c.sleep(10 * time.Hour)
		kept.stop()
		c.sleep(4 * time.Hour) // all late samples are uploaded
		eachRaftDir := func(f func(dir string) error) {
			c.kill(c.nodes...)
			for _, n := range c.nodes {
				require.NoError(t, f(filepath.Join(n.cfg.DataDir, "raft")))
				c.start(n)
			}
		}
		eachRaftDir(func(dir string) error { return copyDir(dir, dir+".saved") })
		c.recover()

		began, first, empty := time.Now(), kept.oldest(c.nodes[2]), c.fill(full, c.nodes[:2]...)
		c.await("the uploaded blocks are dropped", time.Hour, func() error { return c.checkDropped(c.nodes[:2], began) })
		c.sleep(3 * time.Minute)
		status, _ := c.try(c.nodes[2], "cluster", "status")
		require.Regexp(t, `n2 dropped \d+ blocks .* of kept for disk space`, status)
		empty()
		left := kept.oldest(c.nodes[0])
		require.Greater(t, left, first)
		c.sleep(2 * blockDuration)
		c.recover()
		require.NoError(t, c.verifyWith("--compare", "20h"))
		require.Equal(t, left, kept.oldest(c.nodes[0]), "a repair has refilled the disk")
		require.Equal(t, first, kept.oldest(c.nodes[2]), "a node with free space keeps its blocks")

		empty = c.fill(nearlyFull, c.nodes[2])
		c.await("the uploaded blocks are dropped", time.Hour, func() error { return c.checkDropped(c.nodes, began) })
		empty()
		dropped := kept.droppedBefore()
		eachRaftDir(func(dir string) error { return errors.Join(os.RemoveAll(dir), os.Rename(dir+".saved", dir)) })
		require.Zero(t, kept.droppedBefore())
		for range 120 {
			_ = kept.query(c.nodes[0], day) // fails the test if the result lacks samples without a warning
			time.Sleep(5 * time.Second)
		}
		c.await("the old samples are read", time.Hour, func() error { return kept.query(c.nodes[0], day) })
		require.Equal(t, dropped, kept.droppedBefore())
		require.NoError(t, c.checkKept())
	})
}

// TestWithoutABucketOnlyTheSizeLimitDeletesSamples runs three nodes without a bucket, first with full
// disks and then with a size limit on all nodes.
func TestWithoutABucketOnlyTheSizeLimitDeletesSamples(t *testing.T) {
	s := stretched
	s.noBucket = true
	simulate(t, s, 3, func(c *cluster) {
		kept := c.createTenant("kept", "default", "all", 10*day)
		c.sleep(10 * time.Hour)
		empty := c.fill(full, c.nodes...)
		c.sleep(time.Hour)
		empty()
		require.Zero(t, kept.droppedBefore())
		require.NoError(t, c.checkKept())

		began, first := time.Now(), kept.oldest(c.nodes[0])
		c.droppable.Store(math.MaxInt64)
		for _, n := range slices.Clone(c.nodes) {
			c.stop(n)
			n.cfg.RetentionBytes = 1
			c.start(n)
		}
		c.await("the old blocks are dropped", time.Hour, func() error { return c.checkDropped(c.nodes, began) })
		require.Greater(t, kept.oldest(c.nodes[0]), first)
		c.recover()
	})
}

func TestTheStatusShowsFullMemoryAndRemembersIt(t *testing.T) {
	simulate(t, stretched, 3, func(c *cluster) {
		c.createTenant("sole", "default", "all", day)
		c.sleep(10 * time.Minute)
		for _, n := range c.nodes {
			n.memory.read.Store(new(func() int64 { return memoryBudget * 4 / 5 }))
		}
		c.sleep(5 * time.Minute)
		out, err := c.try(c.nodes[0], "cluster", "status")
		require.Error(t, err, "a cluster that refuses all writes is not healthy")
		require.Contains(t, out, "n2 refuses all writes (503) because its memory is full; tenant sole used the most")

		for _, n := range c.nodes {
			n.memory.read.Store(nil)
		}
		c.sleep(5 * time.Minute)
		require.Contains(t, c.must(c.nodes[0], "cluster", "status"), "n2 refused all writes (503) until")
		c.sleep(10 * time.Minute)
		require.NotContains(t, c.must(c.nodes[0], "cluster", "status"), "memory")
	})
}
