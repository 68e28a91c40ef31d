package life

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// chaos applies random faults and operator actions.
type chaos struct {
	*cluster
	random  *rand.Rand
	longest time.Duration // maximum duration of an outage
	pause   time.Duration // maximum time between two actions
	// deletesSeries lets other actions delete and undelete series.
	deletesSeries bool
	hadPowerCut   bool
	reported      func() // see loseDeleteOrUndo
	lossAccepted  func() // see expectLoss
}

// actions maps names to the faults and operator actions that the simulation picks from. Each
// action leaves the number of running nodes and tenants unchanged. An action that causes an outage may
// also move, reshard or recreate a tenant during that outage.
var actions = map[string]func(*chaos){
	"stop":      (*chaos).stopNode,
	"kill":      (*chaos).killNode,
	"partition": (*chaos).partition,
	"link":      (*chaos).breakPair,
	"port":      (*chaos).closePort,
	"tolerance": (*chaos).testTolerance,
	"bucket":    (*chaos).bucketOutage,
	"blackout":  (*chaos).blackout,
	"drain":     (*chaos).drain,
	"replace":   (*chaos).replace,
	"disk":      (*chaos).loseDisk,
	"files":     (*chaos).deleteFiles,
	"move":      (*chaos).moveTenant,
	"shards":    (*chaos).reshard,
	"delete":    (*chaos).deleteTenant,
	"retention": (*chaos).shortenRetention,
	"space":     (*chaos).fillDisks,
	"memory":    (*chaos).fillMemory,
	"explosion": (*chaos).explode,
	"power":     (*chaos).cutPower,
	"recover":   (*chaos).recoverQuorum,
	"restore":   (*chaos).restoreCluster,
	"rollback":  (*chaos).rollBackChanges,
	"zone":      (*chaos).failZone,
	"factor":    (*chaos).changeFactor,
	"expiry":    (*chaos).outlastRetention,
	"limit":     (*chaos).growAtLimit,
	"deferral":  (*chaos).reshardInOutage,
	"conflict":  (*chaos).sendConflicts,
	"gateway":   (*chaos).failGateway,
	"series":    (*chaos).eraseSeries,
	"keep":      (*chaos).keepSeries,
	"import":    (*chaos).importBlocks,
	"copy":      (*chaos).runCopy,
	"revert":    (*chaos).revertRetention,
	"vanish":    (*chaos).loseBlocks,
	"switch":    (*chaos).switchBucket,
	"quota":     (*chaos).fillBucket,
}

func pick[T any](x *chaos, from []T) T { return from[x.random.IntN(len(from))] }

func (x *chaos) oneIn(n int) bool { return x.random.IntN(n) == 0 }

// upTo returns a random duration shorter than d, in whole milliseconds.
func (x *chaos) upTo(d time.Duration) time.Duration {
	return time.Duration(x.random.Int64N(int64(d))).Truncate(time.Millisecond)
}

// span returns a random outage duration. It may be shorter than the heartbeat timeout,
// or longer than the dead_after setting, a block duration or a retention period.
func (x *chaos) span() time.Duration {
	d := pick(x, []time.Duration{time.Second, 20 * time.Second, 10 * time.Minute, 45 * time.Minute, 45 * time.Minute, 3 * time.Hour, 3 * time.Hour, 7 * time.Hour, 17 * time.Hour})
	return min(d+x.upTo(d/2), x.longest)
}

// outage sleeps for a random duration while a fault is active. If the cluster still has
// a leader, it may move, reshard or recreate a tenant meanwhile.
func (x *chaos) outage(what string, leaderRemains bool) {
	d := x.span()
	x.note("%s for %v", what, d.Round(time.Second))
	x.sleep(d / 2)
	if leaderRemains && x.oneIn(2) {
		pick(x, []func(){x.reshard, x.reshard, x.moveTenant, func() { x.recreate(x.delete()) }})()
	}
	if leaderRemains {
		x.deleteOrUndo()
	}
	x.sleep(d / 2)
}

func (x *chaos) stopNode() {
	n := pick(x, x.nodes)
	x.stop(n)
	x.outage(fmt.Sprintf("%s is stopped", n), true)
	x.start(n)
}

// killNode kills a node, sometimes together with a second node. It sometimes kills the restarted
// node again while that node is fetching the samples it missed.
func (x *chaos) killNode() {
	victims := x.some(1 + x.random.IntN(3)/2)
	x.kill(victims...)
	x.outage(fmt.Sprintf("%v killed", victims), len(victims) == 1)
	for _, n := range victims {
		x.start(n)
	}
	if x.oneIn(3) {
		x.sleep(x.upTo(5 * time.Minute))
		x.crash(victims[0])
	}
}

// crash kills a node and restarts it within a minute.
func (x *chaos) crash(n *node) {
	x.note("%s crashes", n)
	x.kill(n)
	x.sleep(x.upTo(time.Minute))
	x.start(n)
}

func (x *chaos) some(count int) (nodes []*node) {
	for _, i := range x.random.Perm(len(x.nodes))[:count] {
		nodes = append(nodes, x.nodes[i])
	}
	return nodes
}

// except returns the members other than the given nodes.
func (c *cluster) except(nodes ...*node) []*node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return slices.Contains(nodes, n) })
}

// partition cuts off one or two nodes in one or both directions, or cuts a single link. Clients can
// still reach all nodes.
func (x *chaos) partition() {
	side := x.some(1 + x.random.IntN(len(x.nodes)/2))
	others := x.except(side...)
	kind := pick(x, []string{"<-/->", "<-/->", "<-/->", "-/->", "<-/-"})
	if x.oneIn(5) {
		others = others[:1]
	}
	cut := func(cut bool) {
		x.setFault(faultCutOff, cut, side...)
		for _, a := range side {
			for _, b := range others {
				x.Cut(a.cfg.Advertise, b.cfg.Advertise, cut && kind != "<-/-")
				x.Cut(b.cfg.Advertise, a.cfg.Advertise, cut && kind != "-/->")
			}
		}
	}
	cut(true)
	x.outage(fmt.Sprintf("partition %v %s %v", side, kind, others), false)
	cut(false)
}

// breakBucket makes the bucket fail by replacing its parent directory with a regular file.
func (c *cluster) breakBucket() (repair func()) {
	mount := filepath.Dir(c.bucket())
	synctest.Wait()
	require.NoError(c.t, errors.Join(os.Rename(mount, mount+".away"), os.WriteFile(mount, nil, 0o600)))
	return func() {
		synctest.Wait()
		require.NoError(c.t, errors.Join(os.Remove(mount), os.Rename(mount+".away", mount)))
	}
}

func (x *chaos) bucketOutage() {
	repair := x.breakBucket()
	x.outage("the bucket fails", true)
	if x.oneIn(3) {
		x.crash(pick(x, x.nodes))
	}
	repair()
	x.deleteOrUndo() // The waiting blocks are being uploaded.
}

// blackout kills all nodes at once and restarts them one at a time.
func (x *chaos) blackout() {
	x.kill(x.nodes...)
	x.outage("all nodes are killed", false)
	for _, n := range x.some(len(x.nodes)) {
		x.start(n)
		x.sleep(x.upTo(2 * time.Minute))
	}
}

// drain drains and restarts a node as the manual describes. The cluster refuses a drain that would
// leave a slot without a write quorum, so the test lowers the write quorum of the two-replica ring
// to one meanwhile.
func (x *chaos) drain() {
	x.await("the cluster is healthy", recoveryTimeout, x.checkHealthy)
	n := pick(x, x.nodes)
	x.operate("ring", "set", "pair", "--write-quorum", "one")
	x.setFault(faultDrained, true, n)
	x.operate("cluster", "drain", n.cfg.Name, "--timeout", "1h")
	if x.oneIn(3) {
		x.operate("cluster", "undrain", n.cfg.Name)
		x.sleep(x.scrape)
		x.operate("cluster", "drain", n.cfg.Name, "--timeout", "1h")
	}
	x.stop(n)
	x.outage(fmt.Sprintf("%s is drained and stopped", n), true)
	x.start(n)
	x.setFault(faultDrained, false, n)
	x.operate("ring", "set", "pair", "--write-quorum", "majority")
}

// replace adds a node and removes another. If the cluster already has five nodes, the removal comes
// first.
func (x *chaos) replace() {
	x.await("the cluster is healthy", recoveryTimeout, x.checkHealthy)
	steps := []func(){x.join, x.remove}
	if len(x.nodes) == 5 || len(x.nodes) == 4 && x.oneIn(2) {
		slices.Reverse(steps)
	}
	steps[0]()
	x.deleteOrUndo()
	if x.oneIn(2) {
		x.reshard()
	}
	if x.oneIn(2) {
		x.sleep(x.upTo(5 * time.Minute))
		x.crash(pick(x, x.nodes))
	}
	x.sleep(x.span() / 2)
	steps[1]()
}

func (x *chaos) remove() {
	n := pick(x, x.nodes)
	x.operate("cluster", "remove", n.cfg.Name)
	x.discard(n)
}

// discard stops a node that was removed, and deletes its data.
func (x *chaos) discard(n *node) {
	x.stop(n)
	x.locked(func() { x.nodes = slices.DeleteFunc(x.nodes, func(m *node) bool { return m == n }) })
	x.delayRules(x.tenants...)
	require.NoError(x.t, os.RemoveAll(n.cfg.DataDir))
}

// moveTenant moves the second test tenant from the three-replica ring to the two-replica ring, or
// back.
func (x *chaos) moveTenant() {
	t := x.tenants[1]
	t.ring = map[string]string{"default": "pair", "pair": "default"}[t.ring]
	t.change(func() { t.moved, t.copies = true, min(t.copies, x.factors["default"], x.factors["pair"]) })
	x.delayRules(t)
	x.operate("tenant", "set", t.name, "--ring", t.ring)
}

// reshard gives each of the first two test tenants another number of shards. It sometimes changes the
// number again before the leader has closed the former route.
func (x *chaos) reshard() {
	for _, t := range x.tenants[:2] {
		for range 1 + x.random.IntN(4)/3 {
			x.setShards(t, pick(x, slices.DeleteFunc([]string{"auto", "1", "2", "8", "all"}, func(s string) bool { return s == t.shards })))
		}
	}
}

// useAllSlots puts the resharded tenants on all nodes, so that two measurements of the resource usage
// include the same number of TSDBs.
func (x *chaos) useAllSlots() {
	for _, t := range x.tenants[:2] {
		x.setShards(t, "all")
	}
}

func (x *chaos) setShards(t *tenant, shards string) {
	t.shards = shards
	x.operate("tenant", "set", t.name, "--shards", shards)
}

// deleteTenant deletes the last test tenant. It then either undeletes the tenant during the grace
// period before its data is purged, or creates a tenant of the same name before or after the grace
// period has ended.
func (x *chaos) deleteTenant() {
	t := x.delete()
	switch x.random.IntN(3) {
	case 0:
		x.sleep(x.upTo(deletionDelay / 2))
		x.operate("tenant", "undelete", t.name)
		x.locked(func() { x.tenants = append(x.tenants, t) })
		x.delayRules(t)
		t.start()
	case 1:
		x.sleep(deletionDelay)
		x.await("the deleted tenant is gone", blockTimeout, x.checkDeleted)
		fallthrough
	default:
		x.recreate(t)
	}
}

func (x *chaos) delete() *tenant {
	t := x.tenants[len(x.tenants)-1]
	t.stop()
	x.locked(func() { x.tenants = x.tenants[:len(x.tenants)-1] })
	x.delayRules(t)
	x.operate("tenant", "delete", t.name)
	return t
}

func (x *chaos) recreate(t *tenant) { x.createTenant(t.name, t.ring, t.shards, t.retention) }

// shortenRetention halves a tenant's retention, and restores it before or after the change takes
// effect.
func (x *chaos) shortenRetention() {
	t := x.tenants[0]
	before := t.retention
	t.setRetention(before / 2)
	if x.oneIn(2) {
		x.sleep(x.upTo(deletionDelay / 2))
	} else {
		x.sleep(deletionDelay + time.Hour)
		x.recover()
	}
	t.setRetention(before)
}
