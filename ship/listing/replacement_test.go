package listing_test

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
)

func TestBlocksThatThanosMarkedStayWithoutAGoodReplacement(t *testing.T) {
	block := shiptest.SecretBlock(t, false)
	for _, damage := range []string{layout.IndexName, layout.MetaName, "directory", "bit"} {
		t.Run(damage, func(t *testing.T) {
			b := jobtest.NewEraseBed(t)
			input := b.Put(block)
			output := b.Put(block, func(m *layout.Meta) { m.Compaction.Sources = append(m.Compaction.Sources, input) })
			b.MarkLikeThanos(input, "source of compacted block")
			n := b.List()
			switch damage {
			case "bit":
				b.FlipChunkBit(output)
			case "directory":
				require.NoError(t, os.RemoveAll(b.PathOf(output, "")))
			default:
				require.NoError(t, os.Remove(b.PathOf(output, damage)))
			}
			require.Zero(t, b.SweepNow(n).Deleted, "the only good copy is deleted")
		})
	}
}
