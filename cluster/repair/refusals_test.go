package repair

import (
	"math"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// refuse writes samples of one series that node p refuses and the other replicas store.
func (b *testCluster) refuse(p *testNode, series int, from time.Time) {
	b.write(series, from, 30, p.Name)
	p.healer.Refused(b.key.Tenant, []int64{diff.MinuteOf(from.UnixMilli())})
}

// anotherWindowCloses makes a node fetch the samples that it refused, as it would after the next
// block time range ends.
func anotherWindowCloses(t *testing.T, p *testNode) error {
	p.healer.refusals.due, p.healer.cfg.Settle = time.Time{}, -time.Second
	return p.healer.fetchRefused(t.Context())
}

func closedMinute() time.Time { return time.Now().Add(-4 * time.Hour).Truncate(time.Minute) }

func TestWhatAStoreHasRefusedIsFetchedWhenItsWindowIsClosed(t *testing.T) {
	onClusters(t, func(t *testing.T, b *testCluster) {
		n2, now := b.nodes[1], time.Now().Truncate(time.Minute)
		for i := range series {
			b.refuse(n2, i, closedMinute())
		}
		n2.healer.Refused(b.key.Tenant, []int64{diff.MinuteOf(now.UnixMilli())})
		require.NoError(t, n2.healer.saveState())
		b.restart(n2)
		require.NoError(t, anotherWindowCloses(t, n2))
		b.requireCopies(series, 30)
		require.Len(t, n2.healer.refusals.all(), 1, "the open window waits")
	})
}

// A tenant at its series limit sends late samples continuously.
func TestRefusalsThatNeverEndAreFetchedOnceForEachWindow(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2 := b.nodes[1]
		for i := range 3 {
			b.refuse(n2, i, closedMinute())
			require.NoError(t, n2.healer.fetchRefused(t.Context()))
		}
		require.InDelta(t, 30, testutil.ToFloat64(n2.healer.metrics.samples), 0)
		require.Nil(t, n2.healer.Progress(), "nobody waits for it")
		require.NoError(t, anotherWindowCloses(t, n2))
		b.requireCopies(3, 30)
		require.Empty(t, n2.healer.refusals.all())
	})
}

func TestRefusalsStayUntilAnotherReplicaHasAnswered(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2 := b.nodes[1]
		b.refuse(n2, 0, closedMinute())
		b.down["n1"], b.down["n3"] = true, true
		require.ErrorIs(t, anotherWindowCloses(t, n2), errTooFewReplicas)
		b.down["n1"] = false
		require.NoError(t, n2.healer.fetchRefused(t.Context()))
		b.requireCopies(1, 30)
	})
}

func TestOnlyTenantsWithRefusalsAreCompared(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2, from := b.nodes[1], closedMinute()
		b.write(0, from, 60, "n2")
		n2.healer.Refused("another", []int64{diff.MinuteOf(from.UnixMilli()), 0, math.MaxInt64, math.MinInt64})
		require.Len(t, n2.healer.refusals.all(), 1, "no sample has such times")
		require.NoError(t, anotherWindowCloses(t, n2))
		require.Empty(t, b.samples(n2))
	})
}
