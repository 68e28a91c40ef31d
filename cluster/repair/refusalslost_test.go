package repair

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// n2 saw the tenant's deletion first, and refused as stale the samples that the other replicas
// acknowledged. The tenant is restored after the samples' block time range has ended.
func TestRefusalsOfADeletedTenantAreFetchedWhenItIsBack(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2 := b.nodes[1]
		b.refuse(n2, 0, closedMinute())
		b.Apply(&clusterpb.DeleteTenant{Id: "acme"})
		require.NoError(t, anotherWindowCloses(t, n2))
		b.checkAllWindows()
		b.Apply(&clusterpb.UndeleteTenant{Id: "acme"})
		b.checkAllWindows()
		require.NoError(t, n2.healer.round(t.Context()))
		require.NoError(t, anotherWindowCloses(t, n2))
		b.requireCopies(1, 30)
	})
}

// A tenant may accept samples that are more than a month old. The periodic comparison of replicas
// does not look back that far.
func TestOldSamplesThatWereRefusedAreFetched(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2, window := b.nodes[1], 90*state.Day
		b.Apply(&clusterpb.PutTenant{Id: "acme", Spec: &clusterpb.TenantSpec{RetentionMs: &window, OutOfOrderWindowMs: &window}})
		b.refuse(n2, 0, time.Now().Add(-60*24*time.Hour).Truncate(time.Minute))
		require.NoError(t, anotherWindowCloses(t, n2))
		b.requireCopies(1, 30)
	})
}

// n3 is down, and n1 has all samples that n2 refused. An unrelated ring has replication factor 2.
func TestATenantAtItsLimitIsFetchedOnceForEachWindowWhileANodeIsAway(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		b.Apply(&clusterpb.PutRing{Name: "pairs", Tenants: []string{"other"}, ReplicationFactor: 2, Slots: 16})
		n2 := b.nodes[1]
		b.down["n3"], n2.healer.cfg.Every = true, time.Hour
		var err error
		for i := range 5 {
			b.refuse(n2, i, closedMinute())
			err = n2.healer.fetchRefused(t.Context())
		}
		require.InDelta(t, 30, testutil.ToFloat64(n2.healer.metrics.samples), 0, "each fill has 30 samples; the last one said: %v", err)
	})
}

// n1 and n3 acknowledged samples that n2 refused. Before the window closes, n3 leaves and n1 loses
// samples. n4, which keeps n3's blocks, is restarting at that moment.
func TestRefusalsStayUntilTheKeeperOfADepartedReplicaHasAnswered(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterOfCopies(t, 3)
		n1, n2 := b.nodes[0], b.nodes[1]
		b.write(0, closedMinute(), 30, "n1", "n2")
		at := time.Now().Add(-time.Hour)
		n2.healer.recordRefusal("acme", []int64{closedMinute().Unix() / 60}, ring.Period{Begin: at.UnixMilli(), End: at.UnixMilli()})
		b.replaceN3(3)
		require.NoError(t, n1.DB.Gaps().Declare(at.Add(-time.Minute), time.Now()))
		b.down["n4"] = true
		err := anotherWindowCloses(t, n2)
		require.NotEmpty(t, n2.healer.refusals.all(), "no whole replica was compared; err: %v", err)
	})
}

// n2 fetches samples that it refused while its repair of missed writes is still waiting to start.
func TestRefusalsDoNotCountAsProgressOfMisses(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2 := b.nodes[1]
		n2.healer.cfg.Settle = time.Hour
		b.missing("n1", "n2", time.Now(), 1)
		for i := range 3 {
			b.refuse(n2, i, closedMinute().Add(time.Duration(i)*time.Minute))
		}
		require.NoError(t, n2.healer.round(t.Context()))
		require.NoError(t, n2.healer.fetchRefused(t.Context()))
		require.Zero(t, n2.healer.Progress().GetDoneMinutes(), "%v", n2.healer.Progress())
	})
}
