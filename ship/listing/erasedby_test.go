package listing

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
)

// sharedDeletion is a final deletion that overlaps the first hour, and sharedHash is its hash.
var (
	sharedDeletion = &clusterpb.SeriesDeletions{Records: []*clusterpb.SeriesDeletion{{EndMs: shiptest.Hour, Final: 1}}}
	sharedHash     = []uint64{layout.Deletion{Selectors: [][]layout.Matcher{}, EndMs: shiptest.Hour}.HashIn(nil)}
)

func TestACopysFilteredUploadEndsALossOnlyForTheSameDeletion(t *testing.T) {
	b := newProofBed(t)
	inputs := []catalogue.Input{catalogue.InputOf("local", true)}
	own, byCopy := b.block(0, 2, 240, idsAt(1)), b.block(0, 2, 200, idsAt(2))
	own.Content = catalogue.Content{Fingerprint: 7, Inputs: inputs}
	byCopy.Content = catalogue.Content{Fingerprint: 8, Inputs: inputs, Filtered: 5, FilteredBy: 2, ErasedBy: sharedHash}
	require.Zero(t, b.lostSamples(own, byCopy))
	require.Equal(t, 240, b.lostSamples(byCopy))
	b.tenant.Deletions = sharedDeletion
	require.Zero(t, b.lostSamples(byCopy))
}

func TestABlockWithOnlyDeletedSamplesIsNotLost(t *testing.T) {
	b := newProofBed(t)
	b.tenant.Deletions = sharedDeletion
	first, again, other := b.block(0, 2, 240, idsAt(1)), b.block(0, 2, 240, idsAt(2)), b.block(0, 2, 7, idsAt(3))
	first.Inputs = []catalogue.Input{catalogue.InputOf("local", true)}
	other.Inputs = []catalogue.Input{catalogue.InputOf("other", true)}
	again.Inputs = first.Inputs
	again.Marked = true
	again.Mark.Reason = catalogue.Erased
	require.Zero(t, b.lostSamples(first, again, other))
	require.Zero(t, b.lostSamples(first, other))
	require.Equal(t, 7, b.lostSamples())
}

func TestABlockThatACopyHasEmptiedIsLostUnlessTheDeletionIsShared(t *testing.T) {
	b := newProofBed(t)
	block := b.block(0, 2, 240, idsAt(1))
	require.Zero(t, b.lostSamples(block))
	block.Author = 2
	block.ErasedBy = sharedHash
	b.Other = catalogue.New(catalogue.Header{Instance: 2, Emptied: map[string][]catalogue.Block{"a": {block}}}, nil)
	require.Equal(t, 240, b.lostSamples())
	b.tenant.Deletions = sharedDeletion
	require.Zero(t, b.lostSamples())
}
