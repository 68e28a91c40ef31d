package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestANodeThatIsAwayHasStandIns stops one node and then another for longer than dead_after. No
// write is refused. When both have returned, the slots are distributed as before and each sample is
// in three stores.
func TestANodeThatIsAwayHasStandIns(t *testing.T) {
	t.Parallel()
	onCluster(t, aNodeThatIsAwayHasStandIns, func(c *server.Config) { c.RepairSettle = time.Second })
}

func aNodeThatIsAwayHasStandIns(t *testing.T, b *bed) {
	voters, others := b.byVote()
	first, second := others[1], others[0]
	name := b.nodes[first].cfg.Name
	r := rounds{b: b, through: voters[0], at: time.Now().Add(-time.Minute).UnixMilli()}
	p := b.writeInBackground("a", 30, voters...)
	defer func() { p.stop() }()
	p.awaitWrites(5)
	r.write()

	b.cli(voters[0], "settings", "set", "dead_after=5s", "move_series_per_second=50")
	b.stop(first)
	r.write()
	testkit.Eventually(b.t, "people see why slots move", func() error {
		if out, _, _ := b.try(voters[0], "cluster", "status"); !strings.Contains(out, name+" is away") {
			return errors.New(out)
		}
		return nil
	})
	b.cli(voters[0], "settings", "set", "move_series_per_second=20000")
	testkit.Eventually(b.t, "others have its slots", func() error { return b.holdsNone(voters[0], name) })
	b.leadBy(voters[1])
	b.rests(voters[0])
	require.NoError(t, b.holdsNone(voters[0], name), "another leader moves the slots again")
	r.write()

	b.stop(second)
	p.awaitWrites(20)
	r.write()
	p.stopUnrefused()

	b.start(first)
	b.start(second)
	testkit.Eventually(b.t, "all nodes hold slots", func() error { return b.balanced(len(b.nodes)) })
	b.settle()
	r.write()
	testkit.Eventually(b.t, "three stores have each sample", r.stored)
	p.complete(b.all()...)
}

// holdsNone returns an error unless the named node is marked as down for longer than dead_after and
// all its slots have moved to other nodes.
func (b *bed) holdsNone(through int, name string) error {
	st := b.nodes[through].node.Cluster.State()
	m, r := st.Member(name), st.Ring(state.DefaultRing)
	if n := r.Table.Held()[state.StoreOf(m.GetStore())]; !state.IsAway(m) || n > 0 || r.Spec.GetMove() != nil {
		return fmt.Errorf("%s holds %d slots: %v", name, n, r.Spec.GetMove())
	}
	return nil
}

// rounds writes batches of samples that cover all slots, and records their timestamps.
type rounds struct {
	b       *bed
	through int
	at      int64
	times   []int64
}

// roundSeries is the number of series in each batch of test samples. It is large enough for almost
// every slot to receive a series.
const roundSeries = 6 * fewSlots

func (r *rounds) write() {
	r.b.t.Helper()
	r.at += 1000
	r.b.write(r.through, "rounds", batch("m", roundSeries, r.at)...)
	r.times = append(r.times, r.at)
}

// stored returns an error unless each sample is in at least three stores, once in each.
// More stores may have a sample, because a store copies entire minutes even if it was assigned
// the slot partway through a minute.
func (r *rounds) stored() error {
	r.b.t.Helper()
	type place struct {
		series string
		at     int64
	}
	copies := map[place]int{}
	for i := range r.b.nodes {
		for series, samples := range r.b.stored(i, "rounds") {
			seen := map[int64]bool{}
			for _, s := range samples {
				require.False(r.b.t, seen[s.t], "n%d has a sample of %s twice", i+1, series)
				seen[s.t] = true
				copies[place{series, s.t}]++
			}
		}
	}
	for k, at := range r.times {
		for _, s := range batch("m", roundSeries, at) {
			if n := copies[place{s.labels.String(), at}]; n < 3 {
				return fmt.Errorf("round %d: %d stores have %s", k, n, s.labels)
			}
		}
	}
	return nil
}
