package aged

import (
	"io"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestNoRoundOfPackedBlocksRepeatsARequest(t *testing.T) {
	const rounds = 21
	now := time.Unix(1_800_000_123, 0)
	seen := map[string]bool{}
	for _, p := range []Part{PackedDashboards("", now, rounds), PackedInstants("", DenseDays(now), rounds)} {
		for _, b := range p.Bursts {
			for _, path := range b.Paths(0) {
				seen[path] = true
			}
		}
	}
	require.Len(t, seen, (1+rounds)*(14+14+10))
}

func TestAFiguresLimitNeedsNoReference(t *testing.T) {
	for size, passes := range map[float64]bool{0.58: true, 0.59: false} {
		r := Report{Systems: []string{"muster", "other"}}
		r.AddLimitedFigure(PackedSize, "%.3f", []float64{size, 2})
		require.Equal(t, passes, r.Print(io.Discard) == nil, size)
	}
}

func TestAnOldPlainBlockFailsTheCheckForPacking(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, Dataset{End: blockRange, denseFrom: blockRange}.WriteMuster(t.Context(), dir, "t"))
	archive := filepath.Join(dir, ArchiveDir)
	require.ErrorContains(t, CheckPacked(archive, time.UnixMilli(day)), "has no block")
	require.ErrorContains(t, CheckPacked(archive, time.UnixMilli(day+blockRange)), "is not packed")
}
