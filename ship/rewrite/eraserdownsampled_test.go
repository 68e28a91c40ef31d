package rewrite_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
)

// The advice for a reported block is to delete it, and it may be the only copy of its samples.
func TestADownsampledBlockOfAnotherYearDoesNotPreventAnErasure(t *testing.T) {
	const year = 365 * 24 * shiptest.Hour
	b := jobtest.NewEraseBed(t)
	b.Put(shiptest.SecretBlock(t, true), func(m *layout.Meta) { m.Thanos.Downsample.Resolution = 300_000 })
	require.Empty(t, b.Erase(shiptest.DeletionOf(1, "__name__", "up", year, year+shiptest.Hour)).Left)
}
