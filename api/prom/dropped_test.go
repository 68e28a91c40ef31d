package prom

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

func (b *testCluster) dropBlocks(tenant string, drops *clusterpb.Drops) {
	b.Apply(&clusterpb.DropBlocks{Tenants: []*clusterpb.TenantDrops{{Tenant: tenant, Incarnation: b.State().Tenant(tenant).GetIncarnation(), Drops: drops}}})
}

func (r reply) requireWarning(t testing.TB, text string) {
	t.Helper()
	require.Equal(t, http.StatusOK, r.code, "%s", r.Error)
	require.False(t, r.complete)
	require.NotEmpty(t, r.causes, "%q", r.Warnings)
	require.Contains(t, strings.Join(r.Warnings, "\n"), text)
}

func TestEveryReadOfDroppedTimesWarns(t *testing.T) {
	eachResponseType(t, func(t *testing.T, kind responseType) {
		b := newTestCluster(t, 3, 3)
		for _, tenant := range []string{"a", "b", "untouched"} {
			b.write(b.AddTenant(tenant), labels.FromStrings("__name__", "m"), sample{ms(time.Minute), 1})
		}
		b.dropBlocks("a", &clusterpb.Drops{BeforeMs: ms(30 * time.Minute)})
		b.dropBlocks("b", &clusterpb.Drops{BeforeMs: ms(40 * time.Minute)})
		m, text := b.members[1], "samples of tenant a before "+timeText(ms(30*time.Minute))+" may be missing: a node has dropped"
		m.query("a", "m[31m]").requireWarning(t, text)
		m.query("a", "absent_over_time(other[1m] offset 1h)").requireWarning(t, text)
		for path, form := range map[string]string{"labels": "", "label/__name__/values": "", "series": "match[]=m"} {
			ask(t, m.api.Tenant("a"), path, form).requireWarning(t, text)
		}
		ask(t, m.api.AllTenants(), "query", instant("m[1h]")).requireWarning(t, "samples of tenants a, b before")
		w := httptest.NewRecorder()
		m.api.ServeTenant(w, readRequest(t, "", kind, readQuery("m")), "a")
		require.Empty(t, w.Header().Get("Muster-Complete"))
		require.Contains(t, w.Header().Get("Muster-Warning"), text)
		require.Equal(t, "dropped_blocks", w.Header().Get("Muster-Causes"))

		m.query("a", "m[30m]").requireComplete(t)
		m.query("untouched", "m[1h]").requireComplete(t)
		ask(t, m.api.Tenant("a"), "query_exemplars", examplesOf("m")).requireComplete(t)
	})
}

func TestADropCountsOnlyWithinTheRetention(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1, 1)
		b.AddTenant("a")
		b.dropBlocks("a", &clusterpb.Drops{BeforeMs: ms(16 * oneDay), DiscardedBeforeMs: ms(16 * oneDay)})
		b.members[0].query("a", "m[20d]").requireComplete(t)
		b.Apply(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{RetentionMs: new(30 * state.Day)}})
		b.members[0].query("a", "m[20d]").requireWarning(t, "--tsdb.retention.size")
	})
}

func TestDroppedTimesAreReadFromTheBucket(t *testing.T) {
	inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
		g := apitest.NewGateway(t, blockOf("a", ownCluster, seriesAt("", 5*oneDay)))
		b := newCluster(t, 3, g)
		b.bucket.record(b.AddTenant("a"), g.Blocks()...)
		b.write(b.AddTenant("a"), labels.FromStrings("__name__", "m"), sample{ms(10 * oneDay), 1}, sample{ms(time.Minute), 1})
		m, count := b.members[0], "sum(count_over_time(m[7d]))"

		drop := sync.OnceFunc(func() { b.dropBlocks("a", &clusterpb.Drops{BeforeMs: ms(4 * oneDay)}) })
		b.members[1].hook = drop // the drop is committed while the query runs
		requireValue(t, m, "a", count, 2)

		b.dropBlocks("a", &clusterpb.Drops{BeforeMs: ms(4 * oneDay), EarlyMs: ms(61 * time.Minute)})
		requireValue(t, m, "a", count, 2)
		b.dropBlocks("a", &clusterpb.Drops{BeforeMs: ms(4 * oneDay), EarlyMs: ms(59 * time.Minute)})
		m.query("a", count).requireWarning(t, "the Store Gateway may not have loaded them yet")
		requireValue(t, m, "a", "sum(count_over_time(m[3d]))", 1)

		b.dropBlocks("a", &clusterpb.Drops{BeforeMs: ms(6 * oneDay), DiscardedBeforeMs: ms(6 * oneDay)})
		m.query("a", count).requireWarning(t, "a node without a bucket has deleted")
	})
}

func TestALateSampleInDroppedTimesStillNeedsItsReplicas(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := gatewayCluster(t, 3, apitest.NewGateway(t))
		b.write(b.AddTenant("a"), labels.FromStrings("__name__", "m"), sample{ms(5 * oneDay), 1})
		b.dropBlocks("a", &clusterpb.Drops{BeforeMs: ms(4 * oneDay)})
		requireValue(t, b.members[0], "a", "sum(m offset 5d)", 1)
		b.members[1].Stop()
		b.members[2].Stop()
		b.members[0].query("a", "m offset 5d").requireIncomplete(t)
	})
}

func TestSamplesThatNeverReachedTheBucketCauseAWarningAfterTheRetention(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		g := apitest.NewGateway(t, blockOf("a", ownCluster, seriesAt("", 20*oneDay)))
		b := gatewayCluster(t, 3, g)
		b.bucket.record(b.AddTenant("a"), g.Blocks()...)
		b.Apply(&clusterpb.RecordUploads{Tenants: []*clusterpb.TenantBucketLosses{{
			Tenant: "a", Incarnation: b.State().Tenant("a").GetIncarnation(), Losses: []*clusterpb.BucketLoss{{BeginMs: ms(31 * oneDay), EndMs: ms(30 * oneDay)}},
		}}})
		b.dropBlocks("a", &clusterpb.Drops{BeforeMs: ms(50 * oneDay), DiscardedBeforeMs: ms(50 * oneDay)})
		m := b.members[0]
		requireValue(t, m, "a", "sum(count_over_time(m[29d]))", 1)
		m.query("a", "m[40d]").requireWarning(t, "nodes lost data or power before the upload")
		m.query("a", "m offset 60d").requireWarning(t, "a node without a bucket has deleted")
	})
}
