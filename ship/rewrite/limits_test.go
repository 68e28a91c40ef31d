package rewrite_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/rewrite"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
)

// crowdedDisk has no spare space until it drops blocks.
type crowdedDisk struct{ blocks, dropped int64 }

func (d *crowdedDisk) Reclaimable() int64                     { return d.blocks - d.dropped }
func (d *crowdedDisk) Reclaim(_ context.Context, bytes int64) { d.dropped = bytes }

func (d *crowdedDisk) limits() layout.RewriteLimits {
	return layout.RewriteLimits{SpareBytes: func() int64 { return d.dropped }, Reclaimer: d}
}

func TestRewritesTakeAtMostHalfOfTheLocalBlocks(t *testing.T) {
	d := &crowdedDisk{blocks: 1200}
	l := d.limits()
	require.EqualValues(t, 100, l.InputBytes())
	require.ErrorIs(t, l.EnsureSpace(t.Context(), 601), layout.ErrTooLarge)
	require.Zero(t, d.dropped)
	require.NoError(t, l.EnsureSpace(t.Context(), 600))
	require.ErrorIs(t, l.EnsureSpace(t.Context(), 601), layout.ErrTooLarge, "a drop does not raise the limit")
	require.NoError(t, l.EnsureSpace(t.Context(), 10))
	require.EqualValues(t, 600, d.dropped)
}

func TestCompactionSweepAndErasureReclaimTheirSpace(t *testing.T) {
	crowded := func() layout.RewriteLimits { return (&crowdedDisk{blocks: 1 << 30}).limits() }
	b, _ := jobtest.PairBeds(t)(t)
	c := rewrite.Compactor{Rewriter: jobtest.NewRewriter(b.Bucket, t.TempDir())}
	c.Limits = crowded()
	require.NoError(t, c.Compact(t.Context(), jobtest.ErasureOf(), b.List().Catalogue().Of("a")))
	s := jobtest.SweeperOf(b.List())
	s.Limits = crowded()
	require.Equal(t, 2, s.Sweep(t.Context()).Deleted)

	b = jobtest.NewEraseBed(t)
	b.Put(shiptest.SecretBlock(t, false))
	e := jobtest.NewEraser(b.Bucket, t.TempDir())
	e.Limits = crowded()
	_, err := e.Erase(t.Context(), jobtest.ErasureOf(shiptest.SecretDeletion))
	require.NoError(t, err)
	b.RequireErased(shiptest.Samples, shiptest.SecretDeletion)
}

func TestARewriteThatLacksMemoryReclaimsNoSpaceForItsMerge(t *testing.T) {
	b, _ := jobtest.PairBeds(t)(t)
	disk, blocks := &crowdedDisk{blocks: 1 << 30}, b.List().Catalogue().Of("a")
	c := rewrite.Compactor{Rewriter: jobtest.NewRewriter(b.Bucket, t.TempDir())}
	c.Limits = disk.limits()
	c.Limits.HeapBytes = 1
	require.ErrorIs(t, c.Compact(t.Context(), jobtest.ErasureOf(), blocks), layout.ErrTooLarge)
	require.Less(t, disk.dropped, blocks[0].Bytes+blocks[1].Bytes)
}
