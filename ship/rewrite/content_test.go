package rewrite

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
)

// The original is a copy for the instance that has taken over, although it began earlier.
func TestAMergeDoesNotHideThatACopyHasFilteredAnInput(t *testing.T) {
	const copied, own = 1, 2
	filteredBy := func(instance int64) *layout.Download {
		return &layout.Download{Meta: layout.Meta{Content: catalogue.Content{Fingerprint: 7, FilteredBy: instance, ErasedBy: []uint64{uint64(instance)}}}}
	}
	rewriter := tenantRewriter{of: Erasure{Instance: own, Copies: []int64{copied}}}
	for _, inputs := range [][]*layout.Download{{filteredBy(copied), filteredBy(own)}, {filteredBy(own), filteredBy(copied)}} {
		var m layout.Meta
		require.NoError(t, rewriter.describeOutput(t.Context(), &m, "", inputs))
		listed := catalogue.New(catalogue.Header{Instance: own, Copies: []int64{copied}}, nil)
		require.True(t, listing.IsReducedByCopy(listed, nil, &catalogue.Block{Author: m.Author, Content: m.Content}))
	}
}
