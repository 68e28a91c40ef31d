package life

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/cluster/ruler/notify"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/cmd/muster/cli"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

const (
	day           = 24 * time.Hour
	blockDuration = 2 * time.Hour
	deletionDelay = 3 * time.Hour
	// longestRetention is the longest retention of any test tenant. It is also the cluster's
	// default retention, so that old epochs expire before the simulation ends.
	longestRetention = 18 * time.Hour
	// ballastBytes is the size of the file that reserves disk space for Raft. When the test copies
	// a data directory to simulate a kill, it hard-links this large file instead.
	ballastBytes = 64 << 20
)

// settings holds the nodes' timing parameters and the size of the load.
type settings struct {
	timing   timing.Timing
	scrape   time.Duration // interval between a series' samples
	slots    string
	noBucket bool
	thanos   bool   // whether a Store Gateway and a Compactor run
	history  string // the setting history; default off
	// deleteDelay is how long the nodes and the Compactor keep marked blocks.
	deleteDelay time.Duration
	// ruleInterval is the interval of each permanent tenant's rule group. 0 means no rules.
	ruleInterval time.Duration
	// spareAlertmanager adds a second Alertmanager, which may be stopped.
	spareAlertmanager bool
	// merges is the schedule of local merges. With the default, the retentions are too short for any.
	merges tsdb.MergeSchedule
}

// production uses the same timeouts and intervals as a real cluster.
var production = settings{scrape: time.Minute, slots: "4096"}

// stretched makes heartbeat intervals 60 times as long as in production, which saves
// most of the simulation's CPU time. Certificates are renewed and the Raft log is compacted several
// times per simulated week.
var stretched = settings{scrape: 5 * time.Minute, slots: "64", timing: timing.Timing{
	Heartbeat: 2 * time.Minute, Election: 2 * time.Minute, Lease: time.Minute, Commit: 20 * time.Second,
	Report: time.Minute, Round: time.Minute, Fresh: 3 * time.Minute, Batch: 30 * time.Second, MinInterval: time.Minute,
	Wait: time.Minute, Ask: time.Minute, Stable: 5 * time.Minute, Spare: 10 * time.Minute, Patience: 10 * time.Minute, Hold: 10 * time.Minute,
	SnapshotInterval: 30 * time.Minute, SnapshotThreshold: 32, TrailingLogs: 16, Certificate: 3 * day,
}}

// cluster is a cluster of complete nodes in a synctest bubble.
type cluster struct {
	settings
	*testkit.World
	*journal
	t            *testing.T
	limits       *oslimit.Limits
	added        int                    // number of nodes ever created
	exploding    atomic.Pointer[tenant] // the tenant that fills the memory, or nil
	disks        disks
	bucketFaults apitest.BucketFaults
	blips        blips
	folds        foldWatch
	alerts       *alertWatch   // nil without a monitor
	gateway      *storeGateway // nil without settings.thanos
	// droppable is the latest time before which a full disk may have caused a drop, in Unix
	// milliseconds.
	droppable atomic.Int64
	// accepting is true while the cluster may have accepted a loss that the ledgers do not record yet.
	accepting atomic.Bool
	factors   map[string]int8 // replication factor by ring
	// unknownUntil is the end of the last recovery from which too few nodes returned to know all tenants.
	// A new tenant's name may have been in use before then, so its queries may warn of the loss.
	unknownUntil time.Time
	// These count the simulated Compactor's merges, and the complete and the other results of queryHistory.
	thanosCompactions, completeHistory, incompleteHistory atomic.Int64
	// These count the recoveries with both packed and plain replicas, and the final deletions that overlap a packed block.
	mixedRecoveries, packedDeletions int
	// unrepaired names the nodes that have had a fault since the last call of recover.
	unrepaired    map[string]bool
	alertmanagers notify.Alertmanagers

	stopSpareAlertmanager func()
	spareAlerts           atomic.Int64 // alerts that the second Alertmanager has received

	mu      sync.Mutex
	nodes   []*node // current members
	tenants []*tenant
	watches map[string]*ruleWatch // by ID, including deleted tenants
}

// node is one cluster member. It persists across restarts.
type node struct {
	cfg  server.Config
	run  *server.Node // nil while the node is stopped; written under cluster.mu
	end  context.CancelFunc
	done chan error
	log  *nodeLog

	faults     fault // written under cluster.mu
	hasGateway atomic.Bool
	memory     memoryReading
	recordSync atomic.Pointer[func(path string) error] // nil unless a power cut is imminent
}

func (n *node) String() string { return n.cfg.Name }

// simulate forms a cluster in a synctest bubble and runs the test function on it.
func simulate(t *testing.T, s settings, size int, test func(c *cluster)) {
	testkit.Long(t)
	s.history = cmp.Or(s.history, state.HistoryOff)
	j := &journal{}
	defer j.watchClock()()
	testkit.Bubble(t, func(t *testing.T) {
		c := &cluster{settings: s, World: testkit.WorldOf(t), journal: j, t: t, limits: oslimit.New()}
		c.factors = map[string]int8{"default": 3, "pair": 2}
		c.unrepaired, c.watches = map[string]bool{}, map[string]*ruleWatch{}
		c.folds.started = make(chan struct{}, 1)
		c.limits.FakeFree = c.disks.freeBytes
		j.begin(t)
		if s.ruleInterval > 0 {
			c.startAlertmanager()
		}
		t.Cleanup(func() {
			for _, tn := range c.tenants {
				tn.stop()
			}
			for _, n := range c.nodes {
				c.stop(n)
			}
		})
		require.NoError(t, os.MkdirAll(c.bucket(), 0o700))
		if s.thanos || s.isManaged() {
			c.watchBucket()
		}
		if s.thanos {
			c.startThanos()
		}
		c.must(c.add(), "cluster", "init", "--name", "life", "--tenant-auth", "header", "--slots", s.slots)
		for range size - 1 {
			c.join()
		}
		c.operate("settings", "set", "history="+s.history, "deletion_delay="+deletionDelay.String(), "tenant_defaults.retention="+longestRetention.String())
		c.await("the cluster is healthy", 2*time.Hour, c.checkHealthy)
		test(c)
	})
}

func (c *cluster) bucket() string { return filepath.Join(c.Dir, "mount", "bucket") }

// add starts a node that belongs to no cluster.
func (c *cluster) add() *node {
	n := c.newNode()
	c.start(n)
	c.locked(func() { c.nodes = append(c.nodes, n) })
	return n
}

func bucketIn(dir string) []byte {
	return fmt.Appendf(nil, "type: FILESYSTEM\nconfig:\n  directory: %s\n", dir)
}

func (c *cluster) newNode() *node {
	c.added++
	name, host := fmt.Sprintf("n%d", c.added), c.Host(c.added)
	n := &node{cfg: server.Config{
		Name: name, DataDir: filepath.Join(c.Dir, name), Advertise: host,
		Write: host + ":19291", HTTP: host + ":10902", GRPC: host + ":10901", Peer: host + ":19391",
		BlockDuration: blockDuration, QuorumTimeout: 5 * time.Second, MaxRequestBytes: 32 << 20, MaxDecodedBytes: 128 << 20,
		TenantHeader: "THANOS-TENANT", StoreTLS: server.StoreTLS{Mode: "off"}, Version: "life", Timing: c.timing,
		Summaries:      prom.SummaryLimits{MinSegment: 15 * time.Minute}, // caches the summaries of even a few samples
		FoldsAll:       true,
		FoldsOnMembers: c.added%3 != 0,
		ChunkFileBytes: 128 << 10, ProcessLimits: c.limits,
		Bucket: bucketIn(c.bucket()), WrapBucket: c.wrapBucket,
	}}
	n.cfg.MemoryBudget, n.cfg.MemoryInUse = memoryBudget, n.memory.inUse
	n.cfg.Collections = n.memory.collections
	n.cfg.SeriesBytes = seriesBytes
	n.cfg.Fsync = n.fsync
	c.assignMerges(n)
	n.cfg.Alertmanagers = c.alertmanagers
	n.cfg.Purge.DeleteDelay = c.deleteDelay
	if c.noBucket {
		n.cfg.Bucket = nil
	}
	return n
}

func (c *cluster) locked(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// running returns the members that are running.
func (c *cluster) running() []*node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return n.run == nil })
}

func (c *cluster) start(n *node) {
	c.assignGateway(n)
	n.log = c.newLog(n.cfg.Name)
	n.cfg.Log = n.log.logger()
	c.SetDown(n.cfg.Advertise, false)
	run, err := server.New(n.cfg)
	require.NoError(c.t, err)
	require.NoError(c.t, run.Open(context.Background()))
	ctx, end := context.WithCancel(context.Background())
	done := make(chan error, 1)
	c.locked(func() { n.run, n.end, n.done = run, end, done })
	go func() { done <- run.Run(ctx) }()
	c.setFault(faultDown, false, n)
	c.folds.noteStart()
}

// stop shuts a node down gracefully, like SIGTERM. It does nothing if the node is not running.
func (c *cluster) stop(n *node) {
	run, end := n.run, n.end
	if run == nil {
		return
	}
	c.setFault(faultDown, true, n)
	c.locked(func() { n.run, n.end = nil, nil })
	end()
	if err := cmp.Or(<-n.done, run.Close()); err != nil && !n.log.killed.Load() {
		c.fail("%s exited with an error: %v", n, err)
	}
}

// kill simulates SIGKILL. It copies the data directories while all goroutines are blocked, and
// resets the connections at the same instant. The copies replace the directories after the nodes
// have stopped.
func (c *cluster) kill(nodes ...*node) {
	c.setFault(faultDown, true, nodes...)
	synctest.Wait()
	for _, n := range nodes {
		require.NoError(c.t, copyDir(n.cfg.DataDir, n.cfg.DataDir+".image"))
	}
	for _, n := range nodes {
		n.log.killed.Store(true)
		n.recordSync.Store(nil)
		c.SetDown(n.cfg.Advertise, true)
	}
	for _, n := range nodes {
		c.stop(n)
		require.NoError(c.t, errors.Join(os.RemoveAll(n.cfg.DataDir), os.Rename(n.cfg.DataDir+".image", n.cfg.DataDir)))
	}
}

func copyDir(from, to string) error {
	return filepath.WalkDir(from, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		target := to + strings.TrimPrefix(path, from)
		if e.IsDir() {
			return os.Mkdir(target, 0o700)
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		if info.Size() == ballastBytes {
			return os.Link(path, target)
		}
		data, err := os.ReadFile(path)
		return cmp.Or(err, os.WriteFile(target, data, 0o600), os.Chtimes(target, time.Time{}, info.ModTime()))
	})
}

// try runs a CLI command once over a node's Unix socket, and returns its standard
// output.
func (c *cluster) try(n *node, args ...string) (string, error) {
	return c.tryUntil(context.Background(), n, args...)
}

// tryUntil is like try, and interrupts the command when the context ends.
func (c *cluster) tryUntil(ctx context.Context, n *node, args ...string) (string, error) {
	var out, messages bytes.Buffer
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	if code := cli.Run(ctx, slices.Concat([]string{"muster"}, args, []string{"--data-dir", n.cfg.DataDir}), &out, &messages); code != 0 {
		return out.String(), fmt.Errorf("exit code %d on %s: %s%s", code, n, &messages, &out)
	}
	return out.String(), nil
}

// commandTimeout limits how long a CLI command may run or be retried.
const commandTimeout = 6 * time.Hour

// must retries a CLI command on one node until it succeeds.
func (c *cluster) must(n *node, args ...string) (out string) {
	c.await("muster "+strings.Join(args[:2], " ")+" succeeds", commandTimeout, func() (err error) {
		out, err = c.try(n, args...)
		return err
	})
	return out
}

// operate retries a mutating command on each running node in turn until it succeeds.
func (c *cluster) operate(args ...string) (out string) {
	c.note("muster %s", strings.Join(args, " "))
	request, turn := fmt.Sprintf("%032x", c.notes), 0
	c.await("muster "+strings.Join(args, " ")+" succeeds", commandTimeout, func() (err error) {
		up := c.running()
		turn++
		out, err = c.try(up[turn%len(up)], append(args, "--request-id", request)...)
		return err
	})
	return out
}

// join starts a new node and joins it to the cluster.
func (c *cluster) join() {
	through := c.running()[0]
	token := c.joinToken(through)
	c.enter(c.add(), through, token)
}

func (c *cluster) joinToken(through *node) string {
	var made struct{ Token string }
	require.NoError(c.t, json.Unmarshal([]byte(c.must(through, "token", "create", "--role", "node", "-o", "json")), &made))
	return made.Token
}

// enter joins a running node to the cluster, and returns the command's output.
func (c *cluster) enter(n, through *node, token string, flags ...string) string {
	c.note("%s joins %s", n, strings.Join(flags, " "))
	return c.must(n, append([]string{"cluster", "join", "--token", token, through.cfg.Peer, "-o", "json"}, flags...)...)
}

// show runs a CLI command on a running node, and decodes its JSON output.
func (c *cluster) show(into any, args ...string) error {
	up := c.running()
	out, err := c.try(up[c.notes%len(up)], append(args, "-o", "json")...)
	return cmp.Or(err, json.Unmarshal([]byte(out), into))
}

// await retries a check with backoff, and fails the test if the check still fails after the
// timeout.
func (c *cluster) await(what string, timeout time.Duration, check func() error) {
	deadline := time.Now().Add(timeout)
	for pause := 30 * time.Second; ; pause = min(2*pause, timeout/16) {
		err := check()
		if err != nil && time.Now().After(deadline) {
			c.fail("timed out after %v waiting until %s: %v", timeout, what, err)
		}
		c.stopIfFailed()
		if err == nil {
			return
		}
		if *logFlag {
			fmt.Printf("-- %s  waiting until %s: %.1000s\n", age(time.Now()), what, err)
		}
		time.Sleep(pause)
	}
}

// sleep advances the virtual clock, and stops the test soon after a background check has failed.
func (c *cluster) sleep(d time.Duration) {
	for ; d > 0; d -= time.Hour {
		time.Sleep(min(d, time.Hour))
		c.stopIfFailed()
	}
}
