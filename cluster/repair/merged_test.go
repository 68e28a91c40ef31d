package repair

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRepairAndBackfillWorkOnDifferentlyMergedBlocks(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		const windows = 4
		time.Sleep(time.Until(time.Now().Truncate(24 * time.Hour).Add(24 * time.Hour)))
		for range windows {
			time.Sleep(2 * time.Hour)
			b.writeMinute(time.Now().Add(-10 * time.Minute))
			for _, p := range b.nodes {
				require.NoError(t, p.DB.Cut(t.Context(), b.key))
			}
		}
		time.Sleep(42 * time.Hour)
		merge := func(i, blocks int) {
			p := b.reopen(i, nil) // archives all blocks but the newest
			p.DB.MergeBlocks(t.Context())
			require.Len(t, b.blocks(p), blocks)
		}
		merge(0, 2)
		merge(1, 2)

		n2 := b.nodes[1]
		b.damage(n2)
		for range 3 {
			require.NoError(t, n2.healer.fillGaps(t.Context()))
		}
		require.Empty(t, n2.DB.Status(b.key).Gaps)
		b.requireCopies(series, windows*60)

		merge(1, 1)
		b.loseDisk(2, time.Now())
		b.copyEpochs()
		b.requireRestored(windows * 60)
	})
}
