package overlap

import (
	"math"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
)

// Pod a is last scraped at second 540, and marked stale at 600. Pod b is scraped from 590 on. In the merged series,
// the marker hides b's value until b's next scrape.
func TestRulesThatPutAStaleMarkerIntoAnotherSeriesAreReported(t *testing.T) {
	dir := t.TempDir()
	writeBlock(t, dir, "", 2, func(i int) (labels.Labels, []chunks.Meta) {
		if i == 0 {
			marker := scrapes(600, 1, math.Float64frombits(value.StaleNaN), 0)
			return labels.FromStrings("__name__", "m", "pod", "a"), []chunks.Meta{scrapes(0, 10, 1, 0), marker}
		}
		return labels.FromStrings("__name__", "m", "pod", "b"), []chunks.Meta{scrapes(590, 10, 1, 0)}
	})
	r := checkWithoutPod(t, find(t, dir, ""))
	require.Len(t, r.Findings, 1)
	require.Equal(t, Merged, r.Findings[0].Kind)
}

func TestStaleMarkersOfAnotherBlockAreReportedOnlyIfTheyHideAValue(t *testing.T) {
	old := block("", "pod=a", scrapes(0, 10, 1, 0), scrapes(600, 1, math.Float64frombits(value.StaleNaN), 0))
	for start, findings := range map[int64]int{590: 1, 600: 1, 610: 0} {
		r := checkWithoutPod(t, find(t, t.TempDir(), "", old, block("", "pod=b", scrapes(start, 10, 1, 0))))
		require.Len(t, r.Findings, findings, "pod b starts at %d", start)
	}
}
