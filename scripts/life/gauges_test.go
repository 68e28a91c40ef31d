package life

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"runtime/pprof"
	"strings"
	"time"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

var profileFlag = flag.String("profiles", "", "directory for heap and goroutine profiles, written at each measurement")

// maxIdleEntriesPerHour limits the growth of the Raft log while no commands run.
const maxIdleEntriesPerHour = 50

// gauges holds the resource usage of the test process, which must not grow over time.
type gauges struct {
	goroutines, heapKiB, descriptors, connections, files int
	// epochKiB is the heap memory that the nodes use to remember past epochs. It depends on how
	// many slots moved because of faults in the last two simulated days.
	epochKiB int
	// recordKiB is the heap memory that grows by design, and is not part of heapKiB; see recordBytes.
	recordKiB int
}

func (g gauges) String() string {
	return fmt.Sprintf("%d goroutines, %d KiB of heap (%d for epochs) and %d of records, %d descriptors, %d connections, %d files",
		g.goroutines, g.heapKiB, g.epochKiB, g.recordKiB, g.descriptors, g.connections, g.files)
}

// measure returns the lowest resource usage (goroutines, heap, files and so on) seen over one block
// duration, because most of these values rise and fall with head compactions.
func (c *cluster) measure() gauges {
	const readings = 4
	low := c.read()
	for range readings - 1 {
		c.sleep(blockDuration / readings)
		g := c.read()
		low = gauges{
			min(low.goroutines, g.goroutines), min(low.heapKiB, g.heapKiB), min(low.descriptors, g.descriptors),
			min(low.connections, g.connections), min(low.files, g.files), min(low.epochKiB, g.epochKiB), g.recordKiB,
		}
	}
	c.note("%v", low)
	if *profileFlag != "" {
		for _, kind := range []string{"heap", "goroutine"} {
			f, err := os.Create(filepath.Join(*profileFlag, fmt.Sprintf("%s-%03.0fh", kind, time.Since(testkit.Epoch).Hours())))
			require.NoError(c.t, err)
			require.NoError(c.t, pprof.Lookup(kind).WriteTo(f, 0))
			require.NoError(c.t, f.Close())
		}
	}
	return low
}

func (c *cluster) read() gauges {
	c.Client.CloseIdleConnections()
	time.Sleep(time.Second)
	runtime.GC()
	runtime.GC() // The second collection empties every sync.Pool.
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	descriptors, _ := os.ReadDir("/dev/fd")
	g := gauges{goroutines: runtime.NumGoroutine(), heapKiB: int(memory.HeapAlloc >> 10), descriptors: len(descriptors) - c.checkCaches(descriptors), connections: c.Open()}
	for _, n := range c.nodes {
		_ = filepath.WalkDir(n.cfg.DataDir, func(string, fs.DirEntry, error) error { g.files++; return nil })
		g.epochKiB += c.checkEpochs(n) * int(reflect.TypeFor[ring.Epoch]().Size()) >> 10
	}
	g.recordKiB = c.recordBytes() >> 10
	g.heapKiB -= g.recordKiB
	return g
}

// recordBytes estimates the memory of the test's own ledgers, and of the nodes' events, which take months to reach
// their limit.
func (c *cluster) recordBytes() (bytes int) {
	const maxEvents, eventOverhead = 10_000, 350 // an event's struct and tree node
	for _, t := range c.tenants {
		t.change(func() { bytes += cap(t.ledger) * int(reflect.TypeFor[scrape]().Size()) })
	}
	for _, n := range c.nodes {
		events := n.run.Cluster.State().Events(0)
		if len(events) > maxEvents {
			c.fail("%s keeps %d events", n, len(events))
		}
		for _, e := range events {
			bytes += eventOverhead + e.SizeVT()
		}
	}
	return bytes
}

// checkCaches counts the descriptors of the bucket caches, which grow with the history up to their limit. It checks
// that they do not exceed one copy of each block's index and chunk file per node.
func (c *cluster) checkCaches(descriptors []os.DirEntry) (count int) {
	for _, d := range descriptors {
		if path, _ := os.Readlink("/dev/fd/" + d.Name()); strings.HasPrefix(filepath.Base(path), "bucket-") {
			count++
		}
	}
	limit := 0
	for _, n := range c.nodes {
		if c.noBucket || n.hasGateway.Load() {
			continue
		}
		if listed := n.run.Bucket.Catalogue.Latest(); listed != nil {
			limit += 2 * len(listed.Blocks)
		}
	}
	if count > limit {
		c.fail("the bucket caches have %d open files for %d objects", count, limit)
	}
	return count
}

// checkEpochs counts the past epochs that a node remembers, and checks that each is dropped a day
// after the longest retention has passed. The check allows extra time, because an epoch is dropped
// later if a late sample's retention ends before the sample is uploaded to the bucket.
func (c *cluster) checkEpochs(n *node) (count int) {
	expired := time.Now().Add(-longestRetention - day - blockTimeout - 2*c.timing.WithDefaults().Expire)
	for _, r := range n.run.Cluster.State().AllRings() {
		count += r.Table.Ended()
		for e := range r.Table.Past() {
			if e.Closed != 0 && e.ClosedAt < expired.UnixMilli() {
				c.fail("%s still has an epoch that was closed on %s", n, age(time.UnixMilli(e.ClosedAt)))
			}
		}
	}
	return count
}

// checkGrowth detects leaks. It compares the final resource usage with the usage after the first
// simulated day, when the cluster had the same number of nodes.
func (c *cluster) checkGrowth(first, last gauges) {
	if c.slots == production.slots { // Exclude the memory for past epochs, because moving all 4,096 slots once adds 5% to the heap.
		first.heapKiB, last.heapKiB = first.heapKiB-first.epochKiB, last.heapKiB-last.epochKiB
	}
	for _, g := range []struct {
		name                 string
		first, last, percent int
	}{
		{"the heap", first.heapKiB, last.heapKiB, 20},
		// The goroutine, connection and descriptor counts depend on which nodes have communicated
		// since they started.
		{"the number of goroutines", first.goroutines, last.goroutines, 30},
		{"the number of connections", first.connections, last.connections, 50},
		{"the number of descriptors", first.descriptors, last.descriptors, 30},
		// Repairs and node removals add blocks, which remain until they expire.
		{"the number of files", first.files, last.files, 100},
	} {
		if g.last > g.first*(100+g.percent)/100 {
			c.fail("%s has grown by more than %d %%, from %d to %d", g.name, g.percent, g.first, g.last)
		}
	}
}

// idle waits without faults or commands, and checks that few entries are added to the Raft log
// meanwhile.
func (c *cluster) idle(d time.Duration) {
	state := c.nodes[0].run.Cluster.State
	before := state().Revision()
	c.sleep(d)
	entries := state().Revision() - before
	c.note("Raft's log has grown by %d entries in %v", entries, d)
	if float64(entries) > maxIdleEntriesPerHour*d.Hours() {
		c.fail("the idle cluster wrote more than %d Raft log entries per hour", maxIdleEntriesPerHour)
	}
}

// checkRaftLogs stops the nodes, and checks that their Raft logs are compacted.
func (c *cluster) checkRaftLogs() (longest uint64) {
	t := c.timing.WithDefaults()
	// Uploads and compactions add bursts of entries, and Raft may take two intervals to start a snapshot.
	c.await("Raft has had time for a snapshot", blockTimeout, func() error {
		state := c.nodes[0].run.Cluster.State
		before := state().Revision()
		time.Sleep(2 * t.SnapshotInterval)
		if added := state().Revision() - before; added > t.SnapshotThreshold {
			return fmt.Errorf("the log has just grown by %d entries", added)
		}
		return nil
	})
	for _, n := range c.nodes {
		c.stop(n)
		logs, err := raftboltdb.NewBoltStore(filepath.Join(n.cfg.DataDir, "raft", "raft.db"))
		require.NoError(c.t, err)
		first, _ := logs.FirstIndex()
		last, _ := logs.LastIndex()
		require.NoError(c.t, logs.Close())
		if last == 0 || last-first > t.TrailingLogs+2*t.SnapshotThreshold {
			c.fail("the Raft log of %s was not compacted: it has entries %d to %d", n, first, last)
		}
		longest = max(longest, last-first+1)
	}
	return longest
}
