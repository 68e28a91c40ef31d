package life

import (
	"cmp"
	"flag"
	"maps"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/scripts/testkit"
)

var (
	seedFlag       = flag.Uint64("seed", 1, "random seed for the faults and operator actions")
	daysFlag       = flag.Int("days", 0, "number of simulated days; 0 runs each action once")
	nodesFlag      = flag.Int("nodes", 0, "cluster size from 3 to 5; 0 derives it from the seed")
	productionFlag = flag.Bool("production", false, "use the timing of a real cluster instead of stretched heartbeats")
	historyFlag    = flag.String("history", "", "the setting history: off, read or manage; by default it is derived from the seed")
	rulesFlag      = flag.Bool("rules", true, "give the tenants recording and alerting rules")
	actionsFlag    = flag.String("actions", "", "actions to run, such as kill,partition; none disables faults")
)

// TestMain uses tmpfs and a high GC target to save CPU time, because nodes write many small files
// and each new block allocates megabytes.
func TestMain(m *testing.M) {
	const memoryDir, neededBytes = "/dev/shm", 4 << 30
	if free, err := consensus.FreeBytes(memoryDir); err == nil && free >= neededBytes && os.Getenv("TMPDIR") == "" {
		_ = os.Setenv("TMPDIR", memoryDir)
	}
	debug.SetGCPercent(800)
	m.Run()
}

// startTenants creates a second ring and four tenants, and starts the tenants' senders. The first two
// tenants change their shards often, and the last one only before a recovery.
func (c *cluster) startTenants() {
	c.operate("ring", "create", "pair", "--tenants", "paired,pair_*", "--replication-factor", "2", "--slots", c.slots)
	c.createTenant("long", "default", "all", longestRetention)
	c.createTenant("moved", "default", "auto", 12*time.Hour)
	c.createTenant("paired", "pair", "all", 12*time.Hour)
	c.createTenant("brief", "default", "1", 9*time.Hour)
}

// settingsOfSeed returns the settings and the cluster size for TestLife.
func settingsOfSeed() (s settings, size int) {
	s = stretched
	if *productionFlag {
		s = production
	}
	if *rulesFlag { // An alert outlasts three intervals without evaluations, which must cover a failover.
		s.ruleInterval = max(s.timing.Stretch(ruleFailover)/3, time.Minute)
	}
	s.merges = shortMerges
	modes := []string{state.HistoryRead, state.HistoryManage, state.HistoryManage, state.HistoryOff, state.HistoryManage}
	s.history = cmp.Or(*historyFlag, modes[*seedFlag%uint64(len(modes))])
	s.thanos = !s.isManaged() || *seedFlag%2 == 1
	switch {
	case !s.isManaged():
		s.deleteDelay = compactorDeleteDelay
	case *daysFlag < longRunDays:
		s.deleteDelay = shortDeleteDelay
	default:
		s.deleteDelay = realDeleteDelay
	}
	size = 3
	if s.thanos {
		size += int((*seedFlag + 2) % 3)
	}
	return s, cmp.Or(*nodesFlag, size)
}

// selectActions returns the actions that the flag -actions names, or all.
func selectActions(t *testing.T, all []string) []string {
	if *actionsFlag == "" {
		return all
	}
	names := slices.DeleteFunc(strings.Split(*actionsFlag, ","), func(name string) bool { return name == "none" })
	require.Subset(t, all, names, "-actions")
	return names
}

// TestLife runs a cluster through random faults and operator actions. By default, the run is short.
func TestLife(t *testing.T) {
	s, size := settingsOfSeed()
	names := selectActions(t, slices.Sorted(maps.Keys(actions)))
	names = slices.DeleteFunc(names, func(name string) bool { return name == "gateway" && !s.thanos })
	t.Logf("seed %d: %d nodes, %d days, history: %s, Thanos: %v", *seedFlag, size, *daysFlag, s.history, s.thanos)
	simulate(t, s, size, func(c *cluster) {
		c.startMonitor(nil)
		c.startTenants()
		stopQueries := c.queryContinuously(rand.New(rand.NewPCG(*seedFlag, 1)))
		defer stopQueries()
		exports, stopExports := c.exportContinuously(c.tenants[1], rand.New(rand.NewPCG(*seedFlag, 6)))
		defer stopExports()
		stopFolds := c.compareFoldsContinuously(rand.New(rand.NewPCG(*seedFlag, 7)))
		defer stopFolds()
		x := &chaos{cluster: c, random: rand.New(rand.NewPCG(*seedFlag, 0)), longest: time.Hour, pause: time.Hour, deletesSeries: slices.Contains(names, "series")}
		var first gauges
		if *daysFlag == 0 {
			if *actionsFlag == "" { // All actions together last long enough for blocks to be written and to expire.
				x.pause = 5 * time.Minute
			}
			// Without actions, one round of waiting gives the final checks some acknowledged samples.
			x.play(names, func(played int) bool { return played < max(len(names), 1) })
		} else {
			x.longest, x.pause = 3*time.Hour, blockDuration
			if slices.Contains(names, "import") { // Two days are too short for all actions, but each run needs imported samples.
				x.importBlocks()
			}
			if slices.Contains(names, "keep") {
				x.keepSeries()
			}
			if slices.Contains(names, "explosion") {
				x.explode()
			}
			x.play(names, func(int) bool { return time.Since(testkit.Epoch) < day-4*time.Hour })
			x.useAllSlots()
			c.recover()
			c.sleep(time.Until(testkit.Epoch.Add(day)))
			first, x.longest = c.measure(), time.Hour
			c.checkAlerts()
			if slices.Contains(names, "gateway") { // By now, all retentions have passed.
				x.failGateway()
			}
			if mistake := mistakes[*seedFlag/2%uint64(len(mistakes))]; slices.Contains(names, mistake) {
				x.note("action %s", mistake)
				actions[mistake](x)
			}
			x.longest = day
			x.play(names, func(int) bool { return time.Since(testkit.Epoch) < time.Duration(*daysFlag)*day-2*blockDuration })
			x.useAllSlots()
			c.disturbPackedBlocks(names)
		}
		c.historyNode()
		samples := c.finish()
		if c.isManaged() {
			c.awaitManaged()
		}
		c.awaitHistory(c.tenants...)
		stopExports()
		exports.finish(c.historyNode())
		stopFolds()
		queries := stopQueries() // the blocks that they have read stay open for a while, which is no leak
		if *daysFlag > 1 {
			last := c.measure()
			c.t.Logf("seed %d, after a day: %v", *seedFlag, first)
			c.t.Logf("seed %d, at the end:  %v", *seedFlag, last)
			c.checkGrowth(first, last)
			c.checkMerges()
		}
		c.stopMonitor()
		c.checkRuleCoverage()
		c.checkFoldCoverage()
		if queries.checked < queries.all/2 {
			c.fail("only %d of %d query results were complete or had a justified warning", queries.checked, queries.all)
		}
		c.t.Logf("seed %d: %.0f hours, %d events, %d samples in the bucket, %d of %d answers checked, at most %d log lines in an hour and %d entries in Raft's log",
			*seedFlag, time.Since(testkit.Epoch).Hours(), c.notes, samples, queries.checked, queries.all, c.busiestHour, c.checkRaftLogs())
		c.t.Logf("seed %d: %d compactions by Thanos; the nodes logged %d compactions, %d erasures and %d sweeps; %d complete and %d other answers about old samples",
			*seedFlag, c.thanosCompactions.Load(), c.nodeCompactions.Load(), c.nodeErasures.Load(), c.nodeSweeps.Load(), c.completeHistory.Load(), c.incompleteHistory.Load())
	})
}

// play runs the named faults and operator actions over and over, in random order, until the
// callback returns false. A third of the actions start before the cluster has recovered from the
// previous action.
func (x *chaos) play(names []string, more func(played int) bool) {
	x.markRepaired()
	var order []int
	for played := 0; more(played); played++ {
		if len(names) == 0 {
			x.sleep(time.Hour)
			continue
		}
		if len(order) == 0 {
			order = x.random.Perm(len(names))
		}
		x.sleep(x.upTo(x.pause))
		x.checkAlerts()
		x.note("action %s", names[order[0]])
		actions[names[order[0]]](x)
		x.markRepaired()
		order = order[1:]
		if !x.oneIn(3) {
			x.recover()
		}
	}
}
