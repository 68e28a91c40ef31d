package ship

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// The advice for a reported block is to delete it, and it may be the only copy of its samples.
func TestADownsampledBlockOfAnotherYearDoesNotPreventAnErasure(t *testing.T) {
	const year = 365 * 24 * hour
	b := newEraseBed(t)
	b.put(secretBlock(t, true), func(m *Meta) { m.Thanos.Downsample.Resolution = 300_000 })
	require.Empty(t, b.erase(deletionOf(1, "__name__", "up", year, year+hour)).Left)
}
