package ship

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// sharedDeletion is a final deletion that overlaps the first hour, and sharedHash is its hash.
var (
	sharedDeletion = &clusterpb.SeriesDeletions{Records: []*clusterpb.SeriesDeletion{{EndMs: hour, Final: 1}}}
	sharedHash     = []uint64{Deletion{Selectors: [][]Matcher{}, EndMs: hour}.hashIn(nil)}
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

// The original is a copy for the instance that has taken over, although it began earlier.
func TestAMergeDoesNotHideThatACopyHasFilteredAnInput(t *testing.T) {
	const copied, own = 1, 2
	filteredBy := func(instance int64) *download {
		return &download{meta: Meta{Content: catalogue.Content{Fingerprint: 7, FilteredBy: instance, ErasedBy: []uint64{uint64(instance)}}}}
	}
	rewriter := tenantRewriter{of: Erasure{Instance: own, Copies: []int64{copied}}}
	for _, inputs := range [][]*download{{filteredBy(copied), filteredBy(own)}, {filteredBy(own), filteredBy(copied)}} {
		var m Meta
		require.NoError(t, rewriter.describeOutput(t.Context(), &m, "", inputs))
		listed := catalogue.New(catalogue.Header{Instance: own, Copies: []int64{copied}}, nil)
		require.True(t, isReducedByCopy(listed, nil, &catalogue.Block{Author: m.Author, Content: m.Content}))
	}
}

func TestUploadsAndAuditsHashADeletionAlike(t *testing.T) {
	selectors := [][]Matcher{{{labels.MatchEqual, "a", "1"}, {labels.MatchNotRegexp, "b", "x.*"}}, {{labels.MatchEqual, "c", "2"}}}
	all := Deletions{{ID: 1, Selectors: selectors, EndMs: hour, Final: 3}, {ID: 2, Selectors: selectors[1:], StartMs: 5, EndMs: hour, Final: 4}}
	set, err := all.Final()
	require.NoError(t, err)
	require.Equal(t, all, deletionsIn(set))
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
