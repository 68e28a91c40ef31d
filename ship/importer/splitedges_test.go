package importer

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/shiptest"
)

// A Prometheus with the external label tenant_id=b writes to tenant b, so its blocks belong there too.
func TestASplitImportFollowsAnExternalLabelOfAnyName(t *testing.T) {
	for _, label := range []string{"team", shiptest.ImportTarget.Labels.Tenant, "ignored"} {
		t.Run(label, func(t *testing.T) {
			b := blockOfSeries(t, "m")
			b.Thanos.Labels = map[string]string{label: "b"}
			b.setAdded(nil)
			b.Ignore([]string{"ignored"})
			require.Equal(t, map[string]int{"b m{}": 10}, samplesOfShares(t, sharesOf(t, b, label)))
		})
	}
}
