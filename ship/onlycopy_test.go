package ship

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
)

func TestAHugeDamagedReplacementKeepsItsInputs(t *testing.T) {
	b, _ := pairBeds(t)(t)
	require.NoError(t, b.mergeAll(b.list()))
	output := b.onlyLive().ID
	b.flipChunkBit(output)
	n := b.list()
	blocks := n.Catalogue().Of("a")
	for i := range blocks {
		if blocks[i].ID == output {
			blocks[i].Bytes = 2 * MaxRewriteBytes
		}
	}
	require.Zero(t, sweeperOf(n).Sweep(t.Context()).Deleted)
}

func TestACorruptMetaIsNotABegunDeletion(t *testing.T) {
	b, inputs := pairBeds(t)(t)
	require.NoError(t, b.mergeAll(b.list()))
	b.flipChunkBit(b.onlyLive().ID)
	n := b.list()
	require.NoError(t, os.WriteFile(b.pathOf(inputs[0], metaName), []byte("{"), 0o600))
	require.Zero(t, b.sweepNow(n).Deleted)
}

func TestAMarkWithdrawnDuringVerificationKeepsTheBlock(t *testing.T) {
	b, _ := pairBeds(t)(t)
	require.NoError(t, b.mergeAll(b.list()))
	s := sweeperOf(b.list())
	s.IsWanted = func(in *catalogue.Block) bool { // runs between reading the mark and the download
		_ = os.Remove(b.pathOf(in.ID, deletionMark))
		return true
	}
	require.Zero(t, s.Sweep(t.Context()).Deleted)
}
