package prom

import (
	"testing"
)

// The Compactor plans each resolution separately, and leaves raw blocks apart if their index is too large.
func TestSeveralRawBlocksCoverADownsampledBlock(t *testing.T) {
	withHistory(t, ",", func(t *testing.T, h twoBlocks, m *member) {
		h.compacted.Downsampled = true
		late := blockOf("a", ownCluster, seriesAt("", 25*oneDay))
		h.bucket.upload(h.compacted, late)
		h.gateway.SetBlocks(h.older, h.newer, h.compacted, late)
		for range 2 {
			h.bucket.list()
			requireValue(t, m, "a", countAll, 6)
		}
		h.bucket.mark(h.newer)
		h.bucket.list()
		m.query("a", countAll).requireValueAndWarning(t, 4, "only downsampled")
	})
}
