package ship

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
)

// crowdedDisk has no spare space until it drops blocks.
type crowdedDisk struct{ blocks, dropped int64 }

func (d *crowdedDisk) Reclaimable() int64                     { return d.blocks - d.dropped }
func (d *crowdedDisk) Reclaim(_ context.Context, bytes int64) { d.dropped = bytes }

func (d *crowdedDisk) limits() RewriteLimits {
	return RewriteLimits{SpareBytes: func() int64 { return d.dropped }, Reclaimer: d}
}

func TestRewritesTakeAtMostHalfOfTheLocalBlocks(t *testing.T) {
	d := &crowdedDisk{blocks: 1200}
	l := d.limits()
	require.EqualValues(t, 100, l.InputBytes())
	require.ErrorIs(t, l.ensureSpace(t.Context(), 601), ErrTooLarge)
	require.Zero(t, d.dropped)
	require.NoError(t, l.ensureSpace(t.Context(), 600))
	require.ErrorIs(t, l.ensureSpace(t.Context(), 601), ErrTooLarge, "a drop does not raise the limit")
	require.NoError(t, l.ensureSpace(t.Context(), 10))
	require.EqualValues(t, 600, d.dropped)
}

func TestCompactionSweepAndErasureReclaimTheirSpace(t *testing.T) {
	crowded := func() RewriteLimits { return (&crowdedDisk{blocks: 1 << 30}).limits() }
	b, _ := pairBeds(t)(t)
	c := Compactor{newRewriter(b.bucket, t.TempDir())}
	c.Limits = crowded()
	require.NoError(t, c.Compact(t.Context(), erasureOf(), b.list().Catalogue().Of("a")))
	s := sweeperOf(b.list())
	s.Limits = crowded()
	require.Equal(t, 2, s.Sweep(t.Context()).Deleted)

	b = newEraseBed(t)
	b.put(secretBlock(t, false))
	e := newEraser(b.bucket, t.TempDir())
	e.Limits = crowded()
	_, err := e.Erase(t.Context(), erasureOf(secretDeletion))
	require.NoError(t, err)
	b.requireErased(samples, secretDeletion)
}

func TestARewriteThatLacksMemoryReclaimsNoSpaceForItsMerge(t *testing.T) {
	b, _ := pairBeds(t)(t)
	disk, blocks := &crowdedDisk{blocks: 1 << 30}, b.list().Catalogue().Of("a")
	c := Compactor{newRewriter(b.bucket, t.TempDir())}
	c.Limits = disk.limits()
	c.Limits.HeapBytes = 1
	require.ErrorIs(t, c.Compact(t.Context(), erasureOf(), blocks), ErrTooLarge)
	require.Less(t, disk.dropped, blocks[0].Bytes+blocks[1].Bytes)
}
