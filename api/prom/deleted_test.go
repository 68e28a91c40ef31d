package prom

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

func (b *testCluster) deleteSeries(name, value string, from, to time.Duration) {
	b.ApplyAt(ms(0), &clusterpb.DeleteSeries{
		Tenant: "a", StartMs: ms(from), EndMs: ms(to), Selectors: []*clusterpb.SeriesSelector{{Matchers: []*clusterpb.SeriesMatcher{{Name: name, Value: value}}}},
	})
}

func TestDeletedSeriesAreHiddenInTheBucket(t *testing.T) {
	inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
		g := apitest.NewGateway(t, blockOf("a", ownCluster,
			seriesAt("job kept", 23*oneDay, 20*oneDay), seriesAt("job partly", 22*oneDay, 21*oneDay),
			seriesAt("job gone password x", 22*oneDay, 21*oneDay), seriesAt("job renamed exported_tenant_id x", 21*oneDay)))
		b := newCluster(t, 3, g)
		b.bucket.record(b.AddTenant("a"), g.Blocks()...)
		b.deleteSeries("job", "partly", 22*oneDay, 22*oneDay)
		b.deleteSeries("password", "x", 22*oneDay, 22*oneDay)
		b.deleteSeries("job", "gone", 21*oneDay, 21*oneDay)
		b.deleteSeries("tenant_id", "x", 100*oneDay, 0)
		m := b.members[0]
		requireValue(t, m, "a", countAll, 3)
		require.JSONEq(t, `["kept","partly"]`, listed(t, m, "a", "label/job/values", ""))
		require.JSONEq(t, `["__name__","job"]`, listed(t, m, "a", "labels", ""))
		require.JSONEq(t, `[{"__name__":"m","job":"kept"},{"__name__":"m","job":"partly"}]`, listed(t, m, "a", "series", "m"))
		b.Apply(&clusterpb.ChangeDeletion{Tenant: "a", Id: b.State().Revision(), Action: clusterpb.ChangeDeletion_UNDO})
		requireValue(t, m, "a", countAll, 4)
	})
}

// A lookup that applies a record reads the series, and so omits those without samples in its range.
func TestAnErasedDeletionLeavesLookupsOfOtherTimesToTheIndex(t *testing.T) {
	inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
		g := apitest.NewGateway(t, blockOf("a", ownCluster, seriesAt("job kept", 23*oneDay, 20*oneDay), seriesAt("job gone", 22*oneDay)))
		b := newCluster(t, 3, g)
		b.bucket.record(b.AddTenant("a"), g.Blocks()...)
		jobsSince := func(age time.Duration) string {
			form := fmt.Sprintf("start=%d&end=%d", ms(age)/1000, ms(20*oneDay)/1000)
			return ask(t, b.members[0].api.Tenant("a"), "label/job/values", form).requireComplete(t)
		}
		require.JSONEq(t, `["gone","kept"]`, jobsSince(21*oneDay))
		b.ApplyAt(ms(0), &clusterpb.DeleteSeries{
			Tenant: "a", StartMs: ms(22 * oneDay), EndMs: ms(22 * oneDay), Now: true,
			Selectors: []*clusterpb.SeriesSelector{{Matchers: []*clusterpb.SeriesMatcher{{Name: "job", Value: "gone"}}}},
		})
		id := b.State().Revision()
		for _, step := range []struct {
			action clusterpb.ChangeDeletion_Action
			want   string
		}{
			{clusterpb.ChangeDeletion_NODES_ERASED, `["kept"]`},
			{clusterpb.ChangeDeletion_BUCKET_ERASED, `["gone","kept"]`}, // the test's block is not rewritten
			{clusterpb.ChangeDeletion_REOPEN, `["kept"]`},
		} {
			b.Apply(&clusterpb.ChangeDeletion{Tenant: "a", Id: id, Action: step.action})
			require.JSONEq(t, step.want, jobsSince(21*oneDay), step.action)
			require.JSONEq(t, `["kept"]`, jobsSince(22*oneDay), step.action)
		}
	})
}

func TestADeletionDuringAQueryRepeatsIt(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := gatewayCluster(t, 3, apitest.NewGateway(t))
		b.write(b.AddTenant("a"), labels.FromStrings("__name__", "m"), sample{ms(time.Hour), 1}, sample{ms(time.Minute), 1})
		b.members[1].hook = sync.OnceFunc(func() { b.deleteSeries("__name__", "m", time.Hour, time.Hour) })
		requireValue(t, b.members[0], "a", countAll, 1)
	})
}
