package listing_test

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
)

func TestAHugeDamagedReplacementKeepsItsInputs(t *testing.T) {
	b, _ := jobtest.PairBeds(t)(t)
	require.NoError(t, b.MergeAll(b.List()))
	output := b.OnlyLive().ID
	b.FlipChunkBit(output)
	n := b.List()
	blocks := n.Catalogue().Of("a")
	for i := range blocks {
		if blocks[i].ID == output {
			blocks[i].Bytes = 2 * layout.MaxRewriteBytes
		}
	}
	require.Zero(t, jobtest.SweeperOf(n).Sweep(t.Context()).Deleted)
}

func TestACorruptMetaIsNotABegunDeletion(t *testing.T) {
	b, inputs := jobtest.PairBeds(t)(t)
	require.NoError(t, b.MergeAll(b.List()))
	b.FlipChunkBit(b.OnlyLive().ID)
	n := b.List()
	require.NoError(t, os.WriteFile(b.PathOf(inputs[0], layout.MetaName), []byte("{"), 0o600))
	require.Zero(t, b.SweepNow(n).Deleted)
}

func TestAMarkWithdrawnDuringVerificationKeepsTheBlock(t *testing.T) {
	b, _ := jobtest.PairBeds(t)(t)
	require.NoError(t, b.MergeAll(b.List()))
	s := jobtest.SweeperOf(b.List())
	s.IsWanted = func(in *catalogue.Block) bool { // runs between reading the mark and the download
		_ = os.Remove(b.PathOf(in.ID, layout.DeletionMark))
		return true
	}
	require.Zero(t, s.Sweep(t.Context()).Deleted)
}
