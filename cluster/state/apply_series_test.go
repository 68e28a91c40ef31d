package state

import (
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func deletionOf(value string) *clusterpb.DeleteSeries {
	return &clusterpb.DeleteSeries{
		Tenant: "a", StartMs: math.MinInt64, EndMs: math.MaxInt64,
		Selectors: []*clusterpb.SeriesSelector{{Matchers: []*clusterpb.SeriesMatcher{{Name: "job", Value: value}}}},
	}
}

func (h *history) deleteSeries(value string) (undo *clusterpb.ChangeDeletion) {
	h.do(deletionOf(value))
	return &clusterpb.ChangeDeletion{Tenant: "a", Id: h.state.Revision(), Action: clusterpb.ChangeDeletion_UNDO}
}

// finalByValue reports for the value of each deletion whether it is final.
func (h *history) finalByValue() map[string]bool {
	all := map[string]bool{}
	for _, d := range h.state.Tenant("a").GetDeletions().GetRecords() {
		all[d.GetSelectors()[0].GetMatchers()[0].GetValue()] = d.GetFinal() != 0
	}
	return all
}

func deletingCluster(t *testing.T) *history {
	h := newCluster(t, 3, 3)
	h.do(&clusterpb.PutTenant{Id: "a"})
	h.do(&clusterpb.RaiseVersion{Version: 6})
	return h
}

func TestADeletionOfSeriesCanBeUndoneUntilItsDelayEnds(t *testing.T) {
	h := deletingCluster(t)
	first, second := h.deleteSeries("x"), h.deleteSeries("y")
	require.Equal(t, h.now, h.state.Tenant("a").GetDeletions().GetRecords()[1].GetEndMs())
	h.now += h.state.DeletionDelay() - minute
	h.do(&clusterpb.EndDeletionDelays{})
	h.do(first)
	h.do(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{RetentionMs: new(30 * Day)}})
	require.Equal(t, map[string]bool{"y": false}, h.finalByValue())
	h.now += minute
	require.True(t, HasDueSeriesDeletion(h.state, h.now))
	h.do(&clusterpb.EndDeletionDelays{})
	require.False(t, HasDueSeriesDeletion(h.state, h.now))
	h.refused(clusterpb.Refusal_UNSAFE, "id", second)
}

func TestDeletionsOfSeriesAreBounded(t *testing.T) {
	h := deletingCluster(t)
	h.refused(clusterpb.Refusal_INVALID, "match[]", deletionOf(strings.Repeat("x", MaxSelectorBytes)))
	for range MaxTenantDeletions {
		h.deleteSeries(strings.Repeat("x", MaxSelectorBytes-20))
	}
	h.refused(LimitReached("", "").GetKind(), "tenant", deletionOf("x"))
}

func TestReturningNodesReportLostDeletionsAndUndos(t *testing.T) {
	h := deletingCluster(t)
	undo := h.deleteSeries("undone")
	backup := h.state
	h.do(undo)
	h.deleteSeries("final")
	h.now += 2 * h.state.DeletionDelay()
	h.do(&clusterpb.EndDeletionDelays{})
	undo = h.deleteSeries("pending")
	former := h.state

	cmd := command(&clusterpb.RecoverCluster{Node: "n1", Known: backup.Revision()})
	cmd.TimeMs = h.now
	h.state, _ = backup.Apply(backup.Revision()+RevisionGap, cmd)
	h.rev = h.state.Revision()
	report := &clusterpb.ReportFormerState{
		Recovery: h.state.Revision(), Store: h.state.Member("n2").GetStore(), Revision: former.Revision(), Last: true,
		Tenants: []*clusterpb.FormerTenant{{Tenant: former.Tenant("a"), Quorum: 2}},
	}
	h.do(&clusterpb.EndDeletionDelays{})
	h.deleteSeries("new")
	h.do(report)
	require.Equal(t, map[string]bool{"final": true, "pending": false, "new": false}, h.finalByValue())
	h.do(undo)
	h.do(report)
	require.Equal(t, map[string]bool{"final": true, "new": false}, h.finalByValue())
}
