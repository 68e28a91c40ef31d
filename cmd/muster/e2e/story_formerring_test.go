package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// formerRing is a cluster with a tenant that has moved from ring "a" to ring "b". The tenant's old
// samples are only on the nodes of the first ring, and its new samples only on the nodes of the
// second.
type formerRing struct {
	*bed
	old    []int // nodes that are only in the tenant's previous ring; they may be stopped
	before int   // number of series written before the tenant moved to the new ring
	after  int
}

const formerTenant = "mover"

// beginFormerRing creates a tenant's previous and current ring, each with as many nodes as the
// replication factor. The nodes that are only in the previous ring can all be stopped without
// losing the leader.
func beginFormerRing(t *testing.T, rf int) *formerRing {
	f := &formerRing{bed: slottedBed(t, 5, 3, fewSlots)}
	f.old = f.spares()[:2]
	var only, rest []string
	for i, n := range f.nodes {
		if i == f.old[0] || i == f.old[1] {
			only = append(only, n.cfg.Name)
		} else {
			rest = append(rest, n.cfg.Name)
		}
	}
	ring := func(name, tenants string, nodes []string) {
		f.cli(0, "ring", "create", name, "--tenants", tenants, "--nodes", strings.Join(nodes, ","), "--replication-factor", fmt.Sprint(rf), "--slots", "64")
	}
	ring("a", formerTenant+",stays", append(only, rest[:rf-2]...))
	ring("b", "other", rest[:rf])
	for i := range f.nodes {
		f.before += f.writeAs(i, "before")
	}
	f.assertPlacement(formerTenant, f.before)
	f.cli(1, "tenant", "set", formerTenant, "--ring", "b")
	for i := range f.nodes {
		f.after += f.writeAs(i, "after")
	}
	f.routesClosed(formerTenant)
	f.requireCompleteEverywhere(f.before + f.after)
	return f
}

// writeAs writes new series through node i and returns their number.
func (f *formerRing) writeAs(i int, when string) int {
	f.write(i, formerTenant, batch(fmt.Sprintf("%s_%d", when, i), 30, time.Now().UnixMilli())...)
	return 30
}

const formerCount = `count({job="test"})`

// requireCompleteEverywhere waits until every running node returns a complete result with the given number of
// series.
func (f *formerRing) requireCompleteEverywhere(series int) {
	f.t.Helper()
	for i, n := range f.nodes {
		if n.node == nil {
			continue
		}
		testkit.Eventually(f.t, fmt.Sprintf("n%d has %d series", i+1, series), func() error {
			got, err := f.ask(i, "-t", formerTenant, formerCount)
			if err == nil && got["{}"] != float64(series) {
				err = fmt.Errorf("it has %v", got)
			}
			return err
		})
	}
}

// requireIncompleteEverywhere requires every running node to report that its query result is
// incomplete because the given nodes of the tenant's previous ring are down.
func (f *formerRing) requireIncompleteEverywhere(nodes ...string) {
	f.t.Helper()
	for i, n := range f.nodes {
		if n.node == nil {
			continue
		}
		_, err := f.ask(i, "-t", formerTenant, formerCount)
		text := incompleteReason(f.t, err)
		require.Contains(f.t, text, `ring "a" slots `, "n%d", i+1)
		for _, name := range nodes {
			require.Contains(f.t, text, name, "n%d", i+1)
		}
		require.NotContains(f.t, text, `ring "b"`, "n%d", i+1)
		got, err := f.ask(i, "-t", formerTenant, "--partial", formerCount)
		require.NoError(f.t, err)
		require.GreaterOrEqual(f.t, got["{}"], float64(f.after), "what the ring of now holds is all there, n%d", i+1)
	}
}

// incompleteReason extracts the message from the JSON error of an incomplete query.
func incompleteReason(t *testing.T, err error) string {
	t.Helper()
	require.Error(t, err)
	_, raw, _ := strings.Cut(err.Error(), ": ")
	var told failure
	require.NoError(t, json.Unmarshal([]byte(raw), &told), "%v", err)
	return told.Text
}

// TestAStoppedNodeOfATenantsFormerRing stops nodes of the ring that a tenant has left. Queries
// tolerate one stopped node with three replicas and none with two; beyond that, every node reports
// an incomplete result. The tenant's writes are not affected.
func TestAStoppedNodeOfATenantsFormerRing(t *testing.T) {
	t.Parallel()
	for _, rf := range []int{3, 2} {
		t.Run(fmt.Sprintf("replication factor %d", rf), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				f := beginFormerRing(t, rf)
				first, second := f.old[0], f.old[1]
				f.stop(first)
				f.after += f.writeAs((first+1)%5, "later")
				if rf == 3 {
					f.requireCompleteEverywhere(f.before + f.after)
					f.stop(second)
					f.requireIncompleteEverywhere(f.nodes[first].cfg.Name, f.nodes[second].cfg.Name)
					f.start(second)
				} else {
					f.requireIncompleteEverywhere(f.nodes[first].cfg.Name)
				}
				f.start(first)
				f.settle()
				f.requireCompleteEverywhere(f.before + f.after)
				f.audit()
				if rf == 2 {
					formerRingEnds(t, f)
				}
			})
		})
	}
}

// formerRingEnds checks when queries stop needing the nodes of a tenant's previous ring: if no
// sample written to that ring can fall into the query's time range, and for all queries once the
// record of the tenant's old ring assignment has expired.
func formerRingEnds(t *testing.T, f *formerRing) {
	f.cli(0, "ring", "delete", "a")
	testkit.Eventually(f.t, "no write can begin in the deleted ring", func() error {
		for _, r := range f.nodes[0].node.Cluster.State().AllRings() {
			if open := len(r.Table.Open()); open > 0 {
				return fmt.Errorf("%d open epochs of %s", open, r.Spec.GetName())
			}
		}
		return nil
	})
	st := f.nodes[0].node.Cluster.State()
	slack := time.Duration(st.TenantConfig(st.Tenant(formerTenant)).FutureWindow)*time.Millisecond + 2*time.Minute // allowance for clock skew and network delay
	past := time.UnixMilli(st.Tenant(formerTenant).GetPastRoutes()[0].GetClosedMs()).Add(slack)
	f.stop(f.old[0])
	f.stop(f.old[1])
	asked := slices.IndexFunc(f.nodes, func(r *running) bool { return r.node != nil })
	since := func(begin time.Time) error {
		end := past.Add(time.Hour)
		_, err := f.ask(asked, "-t", formerTenant, "--time", fmt.Sprint(end.Unix()),
			fmt.Sprintf("count(last_over_time({job=\"test\"}[%ds]))", int(end.Sub(begin).Seconds())))
		return err
	}
	require.NoError(t, since(past.Add(10*time.Second)))
	require.Contains(t, incompleteReason(t, since(past.Add(-10*time.Second))), `ring "a"`)

	// Expire the record of the tenant's previous ring now. The leader normally does so one day
	// after the longest retention has passed.
	f.expire(asked)
	gone := f.nodes[asked].node.Cluster.State()
	require.Empty(t, gone.Tenant(formerTenant).GetPastRoutes())
	for _, r := range gone.AllRings() {
		require.NotEqual(t, "a", r.Spec.GetName())
	}
	f.requireCompleteEverywhere(f.after)
	f.start(f.old[0])
	f.start(f.old[1])
	f.settle()
	require.NotZero(t, f.seriesOn(f.old[0], formerTenant), "it has them still, and is not asked")
	f.requireCompleteEverywhere(f.after)
}

// expire removes all closed epochs and all records of tenants' previous rings from the control
// state.
func (b *bed) expire(i int) {
	b.t.Helper()
	testkit.Eventually(b.t, "what is over is forgotten", func() error {
		ctx, cancel := context.WithTimeout(context.Background(), testkit.Patience)
		defer cancel()
		answer, err := b.nodes[i].node.Cluster.Propose(ctx, &clusterpb.Command{Change: &clusterpb.Command_Expire{
			Expire: &clusterpb.Expire{EpochsBeforeMs: time.Now().Add(-time.Millisecond).UnixMilli()},
		}})
		if err == nil && answer.GetRefusal() != nil {
			err = fmt.Errorf("refused: %s", answer.GetRefusal().GetMessage())
		}
		if st := b.nodes[i].node.Cluster.State(); err == nil && len(st.AllRings()) != len(st.Rings()) {
			err = errors.New("a deleted ring is remembered")
		}
		return err
	})
}
