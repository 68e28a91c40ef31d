package clusterstatus

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestVerifyFailsUntilAMovedBucketIsChecked(t *testing.T) {
	membersAt := func(locations []string) (all []*clusterpb.Health) {
		for _, location := range locations {
			c := &clusterpb.CatalogueStatus{ListedMs: 1, Claim: &clusterpb.ClaimStatus{Location: location}}
			all = append(all, &clusterpb.Health{Report: &clusterpb.Report{Catalogue: c}})
		}
		return all
	}
	for _, c := range []struct {
		name             string
		checked, current []string
		fails            bool
	}{
		{"never listed", nil, []string{"a", "a"}, false},
		{"a node has joined", []string{"a", "a"}, []string{"a", "a", "a"}, false},
		{"one endpoint per node", []string{"a", "b"}, []string{"b", "a"}, false},
		{"moved", []string{"a", "a"}, []string{"b", "b"}, true},
		{"listed during the move", []string{"a", "b"}, []string{"b", "b"}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			view := clusterView{st: state.EmptyState(), healths: membersAt(c.current)}
			for _, h := range view.healths {
				h.Report.Catalogue.Locations = health.BucketLocations(membersAt(c.checked))
			}
			require.Equal(t, c.fails, view.resultOf("history") != check{}, "without a lister")
			lister := view.healths[0].GetReport().GetCatalogue()
			lister.Summary = &clusterpb.BucketSummary{}
			require.Equal(t, c.fails, view.resultOf("history") != check{}, "with a lister")
			lister.Locations = health.BucketLocations(view.healths)
			require.Zero(t, view.resultOf("history"), "after the next listing")
		})
	}
}
