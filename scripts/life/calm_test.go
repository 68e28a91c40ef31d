package life

import (
	"cmp"
	"flag"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/alerttest"
)

var hoursFlag = flag.Int("hours", 0, "least number of simulated hours of TestCalm; 0 runs each action once, briefly")

// calmActions holds the events of an ordinary week. Senders have their own; see agent.behave.
var calmActions = map[string]func(*chaos){
	"restart":      (*chaos).restartInTurn,
	"pause":        (*chaos).pauseNodes,
	"replace":      (*chaos).joinAndRemove,
	"maintenance":  (*chaos).maintain,
	"alertmanager": (*chaos).restartAlertmanager,
	"blip":         (*chaos).interruptBucket,
}

// senderWarnings lists the warnings that no ordinary sender may cause.
var senderWarnings = []string{"MusterTenantStopped", "MusterRuleGroupsLate"}

// TestCalm runs a cluster with production's timing through events that must page nobody. By default, the run is short.
func TestCalm(t *testing.T) {
	s, longest := production, 40*time.Minute
	s.history, s.deleteDelay, s.ruleInterval = cmp.Or(*historyFlag, state.HistoryManage), realDeleteDelay, time.Minute
	s.spareAlertmanager = true
	if *hoursFlag == 0 {
		s.slots, longest = stretched.slots, time.Minute
	}
	size := cmp.Or(*nodesFlag, 5-2*int(*seedFlag%2))
	names := selectActions(t, slices.Sorted(maps.Keys(calmActions)))
	t.Logf("seed %d: %d nodes, %d hours, history: %s", *seedFlag, size, *hoursFlag, s.history)
	simulate(t, s, size, func(c *cluster) {
		c.startMonitor(func(a alerttest.Alert) {
			if a.Severity == "critical" || slices.Contains(senderWarnings, a.Name) {
				c.fail("ordinary events have raised the %s alert %s", a.Severity, a)
			}
		})
		c.createTenant("long", "default", "all", longestRetention)
		stopQueries := c.queryContinuously(rand.New(rand.NewPCG(*seedFlag, 1)))
		defer stopQueries()
		agents := c.startAgents(longest)
		defer agents.stop()
		x := &chaos{cluster: c, random: rand.New(rand.NewPCG(*seedFlag, 0)), longest: longest, pause: longest / 4}
		end := testkit.Epoch.Add(time.Duration(*hoursFlag) * time.Hour)
		x.playCalmly(names, end)
		c.sleep(time.Until(end))
		c.await("each sender has shown each behaviour", 4*time.Hour, agents.checkCoverage)
		c.stopMonitor()
		agents.stop()
		c.recover()
		c.checkRuleCoverage()
		c.t.Logf("seed %d: %.1f hours, %d events; %v", *seedFlag, time.Since(testkit.Epoch).Hours(), c.notes, agents)
	})
}

// playCalmly runs each action once in random order, and then random actions until the given time.
func (x *chaos) playCalmly(names []string, end time.Time) {
	run := func(name string) {
		x.sleep(time.Minute + x.upTo(x.pause))
		x.checkAlerts()
		x.note("action %s", name)
		calmActions[name](x)
		x.markRepaired()
		x.awaitHealthy()
		x.awaitAlerts()
	}
	for _, i := range x.random.Perm(len(names)) {
		run(names[i])
	}
	for len(names) > 0 && time.Now().Before(end) {
		run(pick(x, names))
	}
}

// awaitHealthy waits as an operator does before the next node's turn.
func (c *cluster) awaitHealthy() {
	c.await("the cluster is healthy", alertEnd, c.checkHealthy)
	c.endOutages()
}

// restartInTurn restarts all nodes, each with or without a drain.
func (x *chaos) restartInTurn() {
	for _, n := range x.some(len(x.nodes)) {
		x.restart(n, x.oneIn(2), x.upTo(90*time.Second))
		x.awaitHealthy()
	}
}

func (x *chaos) restart(n *node, drained bool, down time.Duration) {
	if drained {
		x.setFault(faultDrained, true, n)
		defer x.setFault(faultDrained, false, n)
		x.operate("cluster", "drain", n.cfg.Name, "--timeout", "1h")
	}
	x.note("%s is stopped for %v", n, down.Round(time.Second))
	x.stop(n)
	x.sleep(down)
	x.start(n)
}

// maintain stops a node for longer than the alerts about it wait. An operator may forget the drain.
func (x *chaos) maintain() {
	x.restart(pick(x, x.nodes), true, 7*time.Minute+x.upTo(x.longest))
	x.awaitHealthy()
	x.restart(pick(x, x.nodes), false, 7*time.Minute+x.upTo(x.pause))
}

// pauseNodes holds back all packets of the leader, and then of any node, as the migration of a virtual machine does.
func (x *chaos) pauseNodes() {
	const clients = "127.0.0.1"
	for _, n := range []*node{x.leader(), pick(x, x.nodes)} {
		pause := func(paused bool) {
			x.setFault(faultPaused, paused, n)
			x.isolate(paused, n)
			x.Block(clients, n.cfg.Advertise, paused)
		}
		pause(true)
		x.sleep(time.Second + x.upTo(pick(x, []time.Duration{15 * time.Second, 90 * time.Second})))
		pause(false)
		x.awaitHealthy()
	}
}

func (x *chaos) joinAndRemove() {
	x.join()
	x.sleep(x.upTo(x.pause))
	x.remove()
}
