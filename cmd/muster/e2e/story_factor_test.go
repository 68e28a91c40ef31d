package e2e

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestAReplicationFactorChangesUnderWrites lowers the replication factor from three to two and
// raises it again, in the default ring and in a dedicated ring, while every node receives writes.
// No write is refused, and every node returns all acknowledged samples. With two replicas the write
// quorum is one, so queries for that period need every node until copying has added the third
// replica.
func TestAReplicationFactorChangesUnderWrites(t *testing.T) {
	t.Parallel()
	onCluster(t, replicationFactorChanges)
}

func replicationFactorChanges(t *testing.T, b *bed) {
	rings := []string{"default", "hard"}
	change := func(rf int) {
		for k, name := range rings {
			b.cli(k, "ring", "set", name, "--replication-factor", strconv.Itoa(rf))
		}
	}
	b.cli(0, "ring", "create", "hard", "--tenants", "solo", "--nodes", "n1,n2,n3", "--slots", "64")
	down := b.writers("team", "solo")
	down.awaitWrites()
	change(2)
	down.awaitWrites() // keep writing while the replication factor drops from three to two
	b.copies(2, rings...)
	require.Contains(t, b.cli(1, "ring", "show", "hard"), "With two replicas, one is enough")
	down.awaitWrites()
	down.end()
	down.complete()
	b.audit()
	requireEachReplicaNeeded(t, b)

	up := b.writers("team", "solo")
	up.awaitWrites()
	change(3)
	up.awaitWrites()
	b.copies(3, rings...)
	up.awaitWrites()
	up.end()
	up.complete()
	down.complete()

	b.settle() // wait for the copying to finish
	spare := b.spares()[0]
	b.stop(spare)
	for _, tenant := range []string{"team", "solo"} {
		_, err := b.ask((spare+1)%len(b.nodes), "-t", tenant, "count(m)")
		require.NoError(t, err)
	}
	b.start(spare)
	b.settle()
	up.complete()
	down.complete()
}

// requireEachReplicaNeeded stops a node, and expects queries to fail for the tenants whose rings
// include that node.
func requireEachReplicaNeeded(t *testing.T, b *bed) {
	t.Helper()
	spare := b.spares()[0]
	b.stop(spare)
	for tenant, held := range map[string]bool{"team": true, "solo": spare < 3} {
		_, err := b.ask((spare+1)%len(b.nodes), "-t", tenant, "count(m)")
		if !held {
			require.NoError(t, err, "n%d was never in the ring of %s", spare+1, tenant)
			continue
		}
		require.ErrorContains(t, err, fmt.Sprintf("missing n%d", spare+1))
	}
	b.start(spare)
	b.settle()
}

// writers holds one backgroundWriter per tenant. Each writes through all nodes in turn.
type writers []*backgroundWriter

func (b *bed) writers(tenants ...string) (w writers) {
	for _, tenant := range tenants {
		w = append(w, b.writeInBackground(tenant, 20, b.all()...))
		b.t.Cleanup(w[len(w)-1].stop)
	}
	return w
}

// all returns the indexes of all nodes.
func (b *bed) all() (nodes []int) {
	for i := range b.nodes {
		nodes = append(nodes, i)
	}
	return nodes
}

// awaitWrites waits until each writer has written through every node.
func (w writers) awaitWrites() {
	for _, p := range w {
		p.b.t.Helper()
		p.awaitWrites(2 * len(p.doors))
	}
}

func (w writers) end() {
	for _, p := range w {
		p.b.t.Helper()
		p.stopUnrefused()
	}
}

func (w writers) complete() {
	for _, p := range w {
		p.b.t.Helper()
		p.complete(p.b.all()...)
	}
}

// copies waits until, on every node, each slot of the given rings has the given number
// of replicas and no former epoch is still open for writes.
func (b *bed) copies(rf int, rings ...string) {
	b.t.Helper()
	testkit.Eventually(b.t, fmt.Sprintf("each slot has %d replicas", rf), func() error {
		for i, n := range b.nodes {
			for _, name := range rings {
				r := n.node.Cluster.State().Ring(name)
				for k := range r.Table.Slots() {
					if s := r.Table.Slot(k); s.Replicas.Len() != rf || s.Quorum != r.QuorumFor(rf) {
						return fmt.Errorf("n%d sees %v of %d in slot %d of %s", i+1, s.Replicas, s.Quorum, k, name)
					}
				}
				if open := r.Table.Open(); len(open) > 0 {
					return fmt.Errorf("n%d sees %d open epochs of %s", i+1, len(open), name)
				}
			}
		}
		return nil
	})
}

// spares returns the indexes of nodes that can all be stopped without losing the leader: the
// non-voters, followed by one voter that is not the leader.
func (b *bed) spares() (nodes []int) {
	b.t.Helper()
	var st clusterstatus.Status
	out, _, _ := b.try(0, "cluster", "status", "-o", "json") // ignore the exit code: the cluster need not be healthy
	require.NoError(b.t, json.Unmarshal([]byte(out), &st))
	voter := -1
	for _, n := range st.Nodes {
		i := slices.IndexFunc(b.nodes, func(r *running) bool { return r.cfg.Name == n.Name })
		switch n.Role {
		case "non-voter":
			nodes = append(nodes, i)
		case "voter":
			voter = i
		}
	}
	require.NotEqual(b.t, -1, voter, "%+v", st.Nodes)
	return append(nodes, voter)
}
