package life

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/stretchr/testify/require"
)

// recoverQuorum kills all nodes but one, and recovers the cluster on that node, which may have missed
// the latest changes. The others rejoin, except that one may be lost.
func (x *chaos) recoverQuorum() {
	x.recover()
	x.deleteOrUndo()
	x.sleep(time.Minute)
	nodes, d := x.some(len(x.nodes)), damage{disks: x.random.IntN(2), recovered: true}
	survivor, others := nodes[0], nodes[1:]
	if x.oneIn(2) {
		x.note("%s is stopped", survivor)
		x.stop(survivor)
		d.forgotten = x.makeChanges()
	}
	x.lossAccepted = x.expectLoss(d)
	x.kill(others...)
	if survivor.run == nil {
		x.start(survivor)
	}
	x.sleep(10*time.Minute + x.upTo(20*time.Minute))
	x.note("the cluster is recovered on %s, and %v are lost", survivor, others[:d.disks])
	x.must(survivor, "cluster", "recover", "--as-sole-voter", "--confirm", "life")
	for _, n := range others[:d.disks] {
		x.operate("cluster", "remove", n.cfg.Name, "--force")
		x.discard(n)
	}
	x.reassemble(survivor, others[d.disks:], len(nodes), d)
}

// restoreCluster kills all nodes, and creates the cluster again on a new node from an outdated backup.
// At least one of the old nodes returns with its samples.
func (x *chaos) restoreCluster() {
	x.recover()
	x.deleteOrUndo()
	backup := x.saveBackup()
	if x.oneIn(2) {
		x.operate("cluster", "set", pick(x, x.nodes).cfg.Name, "--weight", pick(x, []string{"50", "150"}))
		x.rebalance()
	}
	nodes := x.some(len(x.nodes))
	d := damage{disks: x.random.IntN(len(nodes)), recovered: true, forgotten: x.makeChanges()}
	x.lossAccepted = x.expectLoss(d)
	x.kill(nodes...)
	for _, n := range nodes[:d.disks] {
		x.discard(n)
	}
	x.sleep(x.upTo(30 * time.Minute))
	first := x.add()
	x.note("the backup is restored on %s, and %v are lost", first, nodes[:d.disks])
	x.must(first, "cluster", "init", "--from-snapshot", backup)
	x.reassemble(first, nodes[d.disks:], len(nodes), d)
}

func (c *cluster) saveBackup() (path string) {
	c.note("a backup is saved")
	path = filepath.Join(c.Dir, fmt.Sprintf("%d.snapshot", c.notes))
	c.must(c.nodes[0], "snapshot", "save", path)
	return path
}

// makeChanges makes the changes that a recovery will lose: it changes shards, and may move a tenant
// and create one, which it returns.
func (x *chaos) makeChanges() (created *tenant) {
	x.reported = x.loseDeleteOrUndo()
	x.reshard()
	x.setShards(x.tenants[len(x.tenants)-1], "all")
	if x.oneIn(2) {
		x.moveTenant()
	}
	if x.oneIn(2) {
		created = x.createTemporary(&tenant{ring: "default", shards: "8"})
	}
	x.sleep(2*x.scrape + min(x.span(), 2*blockDuration))
	return created
}

// reassemble rejoins the returning nodes to a recovered cluster, brings the cluster to its former size,
// accepts the losses and repeats the lost changes.
func (x *chaos) reassemble(first *node, returning []*node, size int, d damage) {
	for _, t := range x.tenants { // A lost change may have turned fsync off, so earlier power cuts may cause warnings.
		t.change(func() { t.cutUntil = t.lastCut })
	}
	for _, n := range returning {
		token := x.joinToken(first)
		x.start(n)
		x.enter(n, first, token, "--reset-control-state")
		x.readAll(first)
	}
	for len(x.nodes) < size {
		x.join()
	}
	x.sleep(2 * x.scrape)
	x.readAll(first)
	x.acceptLosses(d, x.checkHealthy)
	x.lossAccepted()
	if d.disks > 1 {
		x.unknownUntil = time.Now()
	} else if x.reported != nil {
		x.reported()
	}
	x.reported = nil
	x.readAll(first)
	x.operate("tenant", "set", x.tenants[1].name, "--ring", x.tenants[1].ring)
	for _, t := range x.tenants[:2] {
		x.setShards(t, t.shards)
	}
	x.setShards(x.tenants[len(x.tenants)-1], "1")
	if len(x.nodes) > size {
		x.remove()
	}
	x.resumeBucket()
	x.recover()
	if d.forgotten != nil {
		x.purge(d.forgotten)
	}
}

// rollBackChanges changes a tenant's shards and ring through the defaults and from files, adds a rule, and
// undoes the changes by restoring a backup into the running cluster.
func (x *chaos) rollBackChanges() {
	x.await("the cluster is healthy", recoveryTimeout, x.checkHealthy)
	t := x.createTemporary(&tenant{ring: "default", shards: "2"})
	backup, file := x.saveBackup(), filepath.Join(x.Dir, "change.json")
	x.operate("ring", "create", "imported", "--tenants", "nobody", "--slots", x.slots) // An import would create 4,096 slots.
	x.operate("tenant", "set", t.name, "--shards", "default")
	x.operate("settings", "set", "tenant_defaults.shards=8")
	x.tenants[0].applyRules("  - {record: life_added, expr: vector(1)}\n")
	x.sleep(x.scrape)
	for _, change := range []struct {
		command []string
		text    string
	}{
		{[]string{"tenant", "apply"}, fmt.Sprintf(`[{"id": %q, "shards": "all"}]`, t.name)},
		{[]string{"ring", "import"}, fmt.Sprintf(`[{"hashring": "imported", "tenants": [%q], "endpoints": [%q, %q, %q]}]`, t.name, x.nodes[0].cfg.GRPC, x.nodes[1].cfg.GRPC, x.nodes[2].cfg.GRPC)},
	} {
		x.note("%v %s", change.command, change.text)
		require.NoError(x.t, os.WriteFile(file, []byte(change.text), 0o600))
		x.must(x.nodes[0], append(change.command, "-f", file)...)
		x.sleep(x.scrape + x.upTo(2*x.scrape))
	}
	x.deleteOrUndo()
	x.note("the backup is restored")
	x.must(x.nodes[0], "snapshot", "restore", backup, "--prune")
	x.sleep(x.scrape)
	x.recover()
	x.purge(t)
}
