package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// shardedBed returns a cluster with the default setting, automatic shards.
func shardedBed(t *testing.T, nodes int, change ...func(*server.Config)) *bed {
	b := emptyBed(t, nodes, change...)
	b.form(3, fewSlots)
	b.settle()
	return b
}

// shardsOf returns a tenant's current slots, and the indexes of the nodes that hold them and of the others.
func (b *bed) shardsOf(tenant string) (table *ring.Table, own, others []int) {
	st := b.nodes[slices.IndexFunc(b.nodes, func(n *running) bool { return n.node != nil })].node.Cluster.State()
	t := st.Tenant(tenant)
	table = st.TableOf(t, t.GetRoute())
	for i, n := range b.nodes {
		if table.Held()[state.StoreOf(st.Member(n.cfg.Name).GetStore())] > 0 {
			own = append(own, i)
		} else {
			others = append(others, i)
		}
	}
	return table, own, others
}

func (b *bed) awaitShards(tenant string, want int) {
	b.t.Helper()
	testkit.Eventually(b.t, fmt.Sprint(want, " shards"), func() error {
		for _, n := range b.nodes {
			if n.node == nil {
				continue
			}
			st := n.node.Cluster.State()
			if t := st.Tenant(tenant); st.TableOf(t, t.GetRoute()).Slots() != want || state.HasOpenRoute(t) {
				return fmt.Errorf("%s has the routes %v and %v", n.cfg.Name, t.GetPastRoutes(), t.GetRoute())
			}
		}
		return nil
	})
}

// requireSamples checks, without retrying, that node i counts exactly the given samples of metric m.
func (b *bed) requireSamples(i int, tenant string, want int) {
	b.t.Helper()
	got, err := b.ask(i, "-t", tenant, "sum(count_over_time(m[1h]))")
	require.NoError(b.t, err)
	require.Equal(b.t, map[string]float64{"{}": float64(want)}, got)
}

// mustWrite writes one sample for each of the given number of series, without retrying.
func (b *bed) mustWrite(i int, tenant string, series int) {
	b.t.Helper()
	status, text := b.post(i, tenant, snappy.Encode(nil, body(batch("m", series, time.Now().UnixMilli())...)))
	require.Equal(b.t, http.StatusNoContent, status, text)
	<-time.After(time.Millisecond)
}

func TestASmallTenantInvolvesOnlyItsReplicas(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := shardedBed(t, 5)
		b.cli(0, "tenant", "create", "a")
		for i := range b.nodes {
			b.mustWrite(i, "a", 50)
		}
		_, own, others := b.shardsOf("a")
		require.Len(t, own, 3)
		for i, n := range b.nodes {
			b.requireSamples(i, "a", 250)
			dirs, err := filepath.Glob(filepath.Join(n.cfg.DataDir, "tenants", "a.*"))
			require.NoError(t, err)
			require.Equal(t, slices.Contains(own, i), len(dirs) > 0, n.cfg.Name)
		}
		// With all slots, two nodes that are down would stop the tenant. The first three nodes are
		// the voters, of which at most one stops.
		down := []int{own[2], others[1]}
		b.stop(down[0])
		b.stop(down[1])
		b.write(others[0], "a", batch("m", 50, time.Now().UnixMilli())...)
		require.Equal(t, map[string]float64{"{}": 300}, b.query(others[0], "-t", "a", "sum(count_over_time(m[1h]))"))
	})
}

func TestShardsChangeWithoutARefusedWriteOrAnIncompleteAnswer(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			inBubble(t, func(t *testing.T) { changeShardsUnderLoad(t, nodes) })
		})
	}
}

func changeShardsUnderLoad(t *testing.T, nodes int) {
	b, written := shardedBed(t, nodes), 0
	b.cli(0, "tenant", "create", "a")
	round := func(series int) {
		for i := range b.nodes {
			b.mustWrite(i, "a", series)
			written += series
			b.requireSamples((i+1)%nodes, "a", written)
		}
	}
	round(100)
	round(ring.SeriesPerShard + 500)
	b.awaitShards("a", 2)
	for _, step := range []struct {
		setting string
		shards  int
	}{{"all", fewSlots}, {"1", 1}, {"16", 16}, {"auto", 0}} {
		var setting sync.WaitGroup
		setting.Go(func() { b.try(0, "tenant", "set", "a", "--shards", step.setting) })
		round(200)
		setting.Wait()
		if step.shards != 0 {
			b.awaitShards("a", step.shards)
		}
	}
	testkit.Eventually(t, "the tenant is fitted to its series", func() error {
		if table, _, _ := b.shardsOf("a"); table.Slots() > 2 {
			return fmt.Errorf("%d shards", table.Slots())
		}
		return nil
	})
	round(200)
}

// A node misses samples under three routes, and must fetch its share of each.
func TestSamplesOfFormerShardsAreRepaired(t *testing.T) {
	testkit.Story(t)
	inBubble(t, func(t *testing.T) {
		b := shardedBed(t, 5, func(c *server.Config) { c.RepairSettle = 500 * time.Millisecond })
		b.cli(0, "tenant", "create", "a")
		_, own, others := b.shardsOf("a")
		via, store := others[0], state.StoreOf(b.nodes[0].node.Cluster.State().Member(b.nodes[own[0]].cfg.Name).GetStore())
		missed := map[string]bool{}
		b.stop(own[0])
		for _, shards := range []int{1, 32, 2} {
			testkit.Eventually(t, "the shards change", func() error {
				if _, msg, code := b.try(via, "tenant", "set", "a", "--shards", strconv.Itoa(shards)); code != 0 {
					return errors.New(msg)
				}
				return nil
			})
			b.awaitShards("a", shards)
			table, _, _ := b.shardsOf("a")
			samples := batch(fmt.Sprint("m", shards), 300, time.Now().UnixMilli())
			b.write(via, "a", samples...)
			for _, s := range samples {
				if table.At(ring.KeyOf(ring.TenantHash("a"), s.labels.Hash()).Slot(shards)).Replicas.Has(store) {
					missed[s.labels.String()] = true
				}
			}
		}
		b.start(own[0])
		b.settle()
		require.Greater(t, len(missed), 450)
		testkit.Eventually(t, "the node has fetched its share", func() error {
			q, err := b.nodes[own[0]].node.TSDB.ChunkQuerier(b.keyOf(own[0], "a"), 0, 1<<60)
			if err != nil {
				return err
			}
			for set := q.Select(t.Context(), false, nil, labels.MustNewMatcher(labels.MatchEqual, "job", "test")); set.Next(); {
				delete(missed, set.At().Labels().String())
			}
			require.NoError(t, q.Close())
			if len(missed) > 0 {
				return fmt.Errorf("%d series are missing", len(missed))
			}
			return nil
		})
	})
}

func TestTheSeriesLimitHoldsAcrossAChangeOfShards(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const limit = 2000
		b := shardedBed(t, 5)
		b.cli(0, "tenant", "create", "a", "--active-series", strconv.Itoa(limit))
		exceed := func(name string) float64 {
			status, text := b.verdict(1, "a", snappy.Encode(nil, body(batch(name, limit, time.Now().UnixMilli())...)))
			require.Equal(t, 4, status/100, text)
			return b.query(2, "-t", "a", `count({job="test"})`)["{}"]
		}
		b.mustWrite(0, "a", limit)
		require.EqualValues(t, limit, exceed("first"))
		b.cli(0, "tenant", "set", "a", "--shards", "16")
		b.awaitShards("a", 16)
		b.mustWrite(0, "a", limit)
		require.Less(t, exceed("second"), 1.3*limit)
	})
}
