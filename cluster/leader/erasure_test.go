package leader

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestADeletionIsErasedOnlyWhenEveryMemberReportsIt(t *testing.T) {
	f := newTestFacts(t, "n2")
	f.apply(&clusterpb.Command{Change: &clusterpb.Command_PutRing{PutRing: &clusterpb.PutRing{Name: "main", Tenants: []string{"*"}, ReplicationFactor: 1, Slots: 16}}})
	f.apply(&clusterpb.Command{Change: &clusterpb.Command_PutTenant{PutTenant: &clusterpb.PutTenant{Id: "acme"}}})
	f.apply(&clusterpb.Command{Change: &clusterpb.Command_DeleteSeries{DeleteSeries: &clusterpb.DeleteSeries{
		Tenant: "acme", Now: true, Selectors: []*clusterpb.SeriesSelector{{Matchers: []*clusterpb.SeriesMatcher{{Name: "a", Value: "b"}}}},
	}}})
	id, tenant := f.st.Revision(), f.st.Tenant("acme")
	report := func(node string, through uint64, unfinished ...*clusterpb.UnfinishedErasure) {
		f.reports(node, func(r *clusterpb.Report) {
			r.ClusterIncarnation, r.Erasure = f.st.Cluster().GetIncarnation(), &clusterpb.Erasure{Through: through, Unfinished: unfinished}
		})
	}
	waitsFor := func(want ...string) {
		t.Helper()
		require.Equal(t, want, health.ErasureWaitsFor(f.st, f.Healths(), tenant, tenant.GetDeletions().GetRecords()[0]))
		change, _ := erasedDeletion(f.st, f.Healths())
		require.Equal(t, len(want) == 0, change.GetId() == id)
	}
	report("n1", id)
	f.join("n3")
	report("n2", id-1)
	waitsFor("n2: no progress reported yet", "n3: not responding: start or remove it")
	report("n3", id)
	report("n2", id, &clusterpb.UnfinishedErasure{Incarnation: tenant.GetIncarnation(), From: id, Reason: "busy"})
	waitsFor("n2: busy")
	report("n2", id+1, &clusterpb.UnfinishedErasure{Incarnation: tenant.GetIncarnation(), From: id + 1}, &clusterpb.UnfinishedErasure{From: id})
	waitsFor()
}
