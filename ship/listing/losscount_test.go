package listing

import (
	"slices"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb/erase"
)

// The output of a Thanos Compactor does not record whether its inputs were erased.
func TestAnEarlierErasureExplainsNoShortfallOfACompactorsBlock(t *testing.T) {
	for name, c := range map[string]struct {
		uploaded uint64
		lost     int
	}{
		"erased before, and all uploaded":  {240, 0},
		"erased before, and late samples":  {250, 0},
		"erased before, and half uploaded": {120, 240},
		"erased afterwards":                {40, 0},
	} {
		b := newProofBed(t)
		lost := b.block(0, 4, 240, idsAt(1, 2))
		b.lostSamples(lost)
		again := b.block(0, 4, c.uploaded, idsAt(uint64(10*shiptest.Hour)))
		again.Content = catalogue.Content{Again: true, Fingerprint: 7, Filtered: 5}
		b.report.Erased = map[ulid.ULID][]erase.Count{lost.ID: {{Final: 5, Samples: 200}}}
		require.Equal(t, c.lost, b.lostSamples(again), name)
	}
}

func TestAJoinedLossGetsAnIDForItsWithdrawal(t *testing.T) {
	b := newProofBed(t)
	b.lostSamples()
	b.Former.Losses["a"] = []catalogue.Loss{{Block: catalogue.Block{Tenant: "a", Owner: 1, Imported: true, MaxTime: shiptest.Hour}, NoticedMs: 1, FinalMs: 2}}
	b.lostSamples()
	named := b.Former.Losses["a"]
	require.NotZero(t, named[0].ID)
	require.EqualValues(t, 2, named[0].FinalMs, "it stays accepted")
	b.lostSamples()
	require.Equal(t, named, b.Former.Losses["a"])
}

// The entries of release 0.6.0 have neither a digest nor a number of samples, so they add nothing to a sum.
func TestNeighborsDoNotEndALossWithoutADigest(t *testing.T) {
	for name, author := range map[string]int64{"a compaction": 0, "a copy's compaction": 2} {
		t.Run(name, func(t *testing.T) {
			b, ids := newProofBed(t), idsAt(1, 2, 3, 4, 5, 6)
			first, middle, last := b.block(0, 2, 240, ids[:2]), b.block(2, 4, 240, ids[2:4]), b.block(4, 6, 240, ids[4:])
			middle.Digest = 0
			middle.Samples = 0
			b.lostSamples(first, middle, last)
			b.lostSamples(first, last)
			require.Len(t, b.Former.LossesOf("a"), 1)

			merged := b.block(0, 6, 480, slices.Concat(ids[:2], ids[4:]))
			merged.Author = author
			b.lostSamples(merged)
			require.Len(t, b.Former.LossesOf("a"), 1)
			require.Equal(t, middle.ID, b.Former.LossesOf("a")[0].ID)
		})
	}
}
