package compaction

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestImpairedNodesCompactOnlyIfNoOtherCan(t *testing.T) {
	ready := &clusterpb.CatalogueStatus{Compaction: &clusterpb.Compaction{Ready: true}}
	healths := []*clusterpb.Health{
		{Report: &clusterpb.Report{Node: "n1", Catalogue: ready}, Impaired: &clusterpb.Impairment{}},
		{Report: &clusterpb.Report{Node: "n2", Catalogue: ready}},
	}
	require.Equal(t, []string{"n2"}, ReadyNodes(healths))
	healths[1].LastContactMs = -1
	require.Equal(t, []string{"n1"}, ReadyNodes(healths))
}
