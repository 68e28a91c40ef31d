package tsdb

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestReclaimDropsOnlyTheSettledBlocksThatItNeeds(t *testing.T) {
	b := newSpaceBed(t, func(*Config) {})
	space := b.Space()
	b.free -= space.Spare()
	require.InDelta(t, 8*paddedBytes, space.Reclaimable(), paddedBytes/2)
	require.False(t, space.canSpare(9*paddedBytes))
	require.Empty(t, space.Plan(false))

	ctx, cancel := context.WithCancel(t.Context())
	var waiting sync.WaitGroup
	waiting.Go(func() { space.Reclaim(ctx, 2*paddedBytes) })
	testkit.Until(t, "space is missing", func() bool { return space.Missing() > 0 })
	b.settled.all.Store(false)
	require.Empty(t, space.Plan(false), "readers may not know these uploads yet")
	b.settled.all.Store(true)
	require.Equal(t, 3, b.execute(space.Plan(false)))
	cancel()
	waiting.Wait()
	require.Empty(t, space.Plan(false), "the request has ended")
}

func TestASmallRewriteCostsNoBlock(t *testing.T) {
	b := newSpaceBed(t, func(c *Config) { c.RewriteDir = t.TempDir() })
	space := b.Space()
	b.free -= space.Spare()
	const margin = 64 << 20
	require.EqualValues(t, margin, space.SpareForRewrite())
	file := filepath.Join(b.cfg.RewriteDir, "index")
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	for _, c := range []struct{ rewrite, others, missing int64 }{{margin, 0, 0}, {margin + 7, 0, 7}, {100, 5, 5}, {0, 5, 5}} {
		require.NoError(t, os.Truncate(file, c.rewrite))
		b.free -= space.Spare() + c.rewrite + c.others
		require.Equal(t, c.missing, space.Missing())
	}
}
