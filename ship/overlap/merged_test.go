package overlap

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/importer"
)

func TestMergedSeriesCostTheSameEach(t *testing.T) {
	allocated := func(pods int) float64 {
		dir := t.TempDir()
		writeBlock(t, dir, "", pods, func(i int) (labels.Labels, []chunks.Meta) {
			return labels.FromStrings("__name__", "m", "pod", fmt.Sprintf("%05d", i)), []chunks.Meta{scrapes(int64(i*7919%pods)*1200, 10, 0, 1)}
		})
		drop := func(ls labels.Labels) (labels.Labels, error) { return labels.NewBuilder(ls).Del("pod").Labels(), nil }
		s := importer.Selection{Home: "t", Rules: &importer.Rules{Apply: drop}}
		_, err := s.Add(t.Context(), find(t, dir, "")[0])
		require.NoError(t, err)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		require.Empty(t, check(t, HA{}, s.Blocks["t"]).Findings)
		runtime.ReadMemStats(&after)
		return float64(after.TotalAlloc - before.TotalAlloc)
	}
	require.Less(t, allocated(400), 15*allocated(40))
}
