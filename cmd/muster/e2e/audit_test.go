package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// audit checks the nodes at the end of a test. Each node may hold only series whose slot is or once
// was assigned to it, and if there is a leader, all nodes must return the same query result for a
// series.
func (b *bed) audit() {
	b.t.Helper()
	up := slices.IndexFunc(b.nodes, func(r *running) bool { return r.node != nil })
	if up < 0 {
		return
	}
	st := b.nodes[up].node.Cluster.State()
	_, led := b.nodes[up].node.Cluster.Leader()
	st.WalkTenants("", func(tn *clusterpb.Tenant) bool {
		seen := labels.EmptyLabels()
		for i, r := range b.nodes {
			if r.node == nil {
				continue
			}
			b.each(i, tn, func(ls labels.Labels) {
				require.True(b.t, b.mayHold(st, i, tn.GetId(), ls), "n%d holds %s of %s, which no table has given it", i+1, ls, tn.GetId())
				seen = ls
			})
		}
		if led && !seen.IsEmpty() {
			b.sameEverywhere(tn.GetId(), seen)
		}
		return true
	})
}

// mayHold reports whether the slot of a series is or once was assigned to node i.
func (b *bed) mayHold(st *state.State, i int, tenant string, ls labels.Labels) bool {
	own := ring.Store(st.StoreByID(b.nodes[i].node.DataDir.StoreID[:]).GetNumber())
	key := ring.KeyOf(ring.TenantHash(tenant), ls.Hash())
	for _, r := range st.AllRings() {
		slot := key.Slot(r.Table.Slots())
		if r.Table.Slot(slot).Replicas.Has(own) {
			return true
		}
		for past := range r.Table.Past() {
			if past.Slot == slot && past.Replicas.Has(own) {
				return true
			}
		}
	}
	return false
}

// sameEverywhere requires every node to return the same complete query result for a series.
func (b *bed) sameEverywhere(tenant string, ls labels.Labels) {
	b.t.Helper()
	selector := "{"
	ls.Range(func(l labels.Label) { selector += fmt.Sprintf("%q=%q,", l.Name, l.Value) })
	at := strconv.FormatInt(time.Now().Unix()+60, 10) // all nodes evaluate the query at the same time, which is later than every sample
	var first map[string]float64
	for i, r := range b.nodes {
		if r.node == nil {
			continue
		}
		var got map[string]float64
		testkit.Eventually(b.t, fmt.Sprintf("n%d answers for %s", i+1, tenant), func() (err error) { // retry, because the node may have just started
			got, err = b.ask(i, "-t", tenant, "--time", at, fmt.Sprintf("count_over_time(%s}[2h])", selector))
			return err
		})
		if first == nil {
			first = got
		}
		require.Equal(b.t, first, got, "%s of %s on n%d", ls, tenant, i+1)
	}
}

// owners returns the indexes of the nodes that hold a series' slot in the ring.
func (b *bed) owners(r *state.Ring, tenant string, ls labels.Labels) (nodes []int) {
	st := b.nodes[0].node.Cluster.State()
	slot := r.Table.Slot(ring.KeyOf(ring.TenantHash(tenant), ls.Hash()).Slot(r.Table.Slots()))
	for i, n := range b.nodes {
		if slot.Replicas.Has(ring.Store(st.StoreByID(n.node.DataDir.StoreID[:]).GetNumber())) {
			nodes = append(nodes, i)
		}
	}
	return nodes
}

// each calls f for every series of a tenant that is stored on node i.
func (b *bed) each(i int, tn *clusterpb.Tenant, f func(labels.Labels)) {
	b.t.Helper()
	var q promstorage.ChunkQuerier
	testkit.Eventually(b.t, fmt.Sprintf("n%d has opened %s", i+1, tn.GetId()), func() (err error) {
		q, err = b.nodes[i].node.TSDB.ChunkQuerier(tsdb.Key{Tenant: tn.GetId(), Incarnation: tn.GetIncarnation()}, 0, 1<<60)
		if errors.Is(err, tsdb.ErrUnknownTenant) {
			return nil // the tenant is not in the node's control state yet
		}
		return err
	})
	if q == nil {
		return
	}
	defer q.Close()
	set := q.Select(context.Background(), true, nil, labels.MustNewMatcher(labels.MatchRegexp, "__name__", ".+"))
	for set.Next() {
		f(set.At().Labels())
	}
	require.NoError(b.t, set.Err())
}
