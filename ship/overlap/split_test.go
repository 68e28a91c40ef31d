package overlap

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/importer"
)

func TestASplitImportComparesOnlyTheSeriesOfOneTenant(t *testing.T) {
	s := importer.Selection{Label: "team", Split: true, Home: "t"}
	for _, b := range find(t, t.TempDir(), "",
		block("", "i=1,i=1 team=t,i=1 team=u,i=2 team=v,i=3 team=w", scrapes(0, 10, 1, 1)),
		block("", "i=1 team=v,i=2 team=u,i=3 team=w", scrapes(0, 10, 100, 1)),
	) {
		_, err := s.Add(t.Context(), b)
		require.NoError(t, err)
	}
	for tenant, want := range map[string][]Kind{"t": {Merged}, "u": nil, "v": nil, "w": {Conflict}} {
		var got []Kind
		for _, f := range check(t, HA{}, s.Blocks[tenant]).Findings {
			got = append(got, f.Kind)
		}
		require.Equal(t, want, got, tenant)
	}
}
