package concat

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAPlanStaysWithinItsLimits(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		blocks []Cost
		groups []int
	}{
		"files":           {slices.Repeat([]Cost{{Bytes: 1}}, 70), []int{32, 32, 6}},
		"largest day":     {slices.Repeat([]Cost{{Bytes: 170 * mib, HeapBytes: 2 * mib}}, 12), []int{12}},
		"bytes":           {slices.Repeat([]Cost{{Bytes: 400 * mib}}, 11), []int{5, 5}},
		"heap":            {slices.Repeat([]Cost{{Bytes: 1, HeapBytes: 10 * mib}}, 6), []int{3, 3}},
		"huge blocks":     {slices.Repeat([]Cost{{Bytes: 3000 * mib}}, 3), nil},
		"small additions": {[]Cost{{Bytes: 900 * mib}, {Bytes: mib}, {Bytes: mib}}, []int{2}},
		"large addition":  {[]Cost{{Bytes: 900 * mib}, {Bytes: 300 * mib}}, []int{2}},
	} {
		var blocks []Input
		for i, cost := range c.blocks {
			in := Input{Cost: cost}
			in.MinTime, in.MaxTime, in.Stats.NumSamples = int64(i), int64(i+1), 1
			blocks = append(blocks, in)
		}
		var groups []int
		for _, g := range Plan(blocks, Limits{Bytes: 2048 * mib, HeapBytes: 32 * mib}) {
			groups = append(groups, len(g))
		}
		require.Equal(t, c.groups, groups, name)
	}
}
