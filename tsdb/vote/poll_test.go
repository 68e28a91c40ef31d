package vote

import (
	"strings"
	"testing"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
)

// Each word lists one node's values, each with its mark: original, copy, tied, or won against 9.
func TestAPollIsCertainOnlyOfValuesThatCannotHaveBeenRefused(t *testing.T) {
	for _, c := range []struct {
		nodes   string
		absent  int
		certain []uint64
	}{
		{"o5 o5 o9", 0, []uint64{5}},
		{"o5 o9", 0, nil},
		{"o5 o9 c9 c9", 0, nil},
		{"c5 c5 o9", 0, nil},
		{"o5 o9 o9", 1, nil},
		{"o5 o9 o9", 2, nil},
		{"o5 o9 o9 o9", 1, []uint64{9}},
		{"o5 o9 o9 t5t9 t5t9", 0, nil},
		{"o9t5t9", 0, nil},
		{"o5 o5t5t9 o9t5t9", 0, []uint64{5}},
		{"w5 o9 t5t9", 2, []uint64{5}},
		{"o5 o5 o5o9", 0, []uint64{5}},
		{"o5 o5o9", 1, []uint64{5}},
		{"o5 o5o9 o5o9 o9", 0, []uint64{5, 9}},
		{"c5c9", 3, []uint64{5, 9}},
		{"o0 o0 o0o5", 1, []uint64{0, 5}},
	} {
		var p Poll
		for node, word := range strings.Fields(c.nodes) {
			for ; word != ""; word = word[2:] {
				m, err := Mark(strings.IndexByte("octw", word[0])).Set(chunks.Meta{Chunk: chunkenc.NewXORChunk()}, 9)
				require.NoError(t, err)
				p.Add(uint64(word[1]-'0'), 1<<node, m.Chunk.Bytes())
			}
		}
		p.Count()
		var certain []uint64
		for _, v := range p.Values {
			if !v.Outvoted && v.Lead >= c.absent {
				certain = append(certain, v.Hash)
			}
		}
		require.Equal(t, c.certain, certain, c.nodes)
	}
}

// Nodes 0 and 1 vote for 5, and nodes 2 to 4 for 9.
func TestVotesFromDifferentEpochsDoNotAddUp(t *testing.T) {
	retries := []Epoch{{0b00111, 0, 2, 0, 0}, {0b01011, 0, 2, 0, 0}, {0b10011, 0, 2, 0, 0}}
	for _, c := range []struct {
		name     string
		poll     Poll
		outvoted []bool
	}{
		{"five replicas", Poll{Quorum: 3}, []bool{true, false}},
		{"unknown epochs", Poll{Quorum: 2}, []bool{false, false}},
		{"a retry in each epoch", Poll{Quorum: 2, Epochs: retries}, []bool{false, true}},
		{"a quorum for each value", Poll{Quorum: 2, Epochs: append(retries, Epoch{0b01101, 0, 2, 0, 0})}, []bool{false, false}},
		{"an absent replica", Poll{Quorum: 2, Epochs: append(retries, Epoch{0b01001, 1, 2, 0, 0})}, []bool{false, false}},
		{"a copy without the value", Poll{Quorum: 2, Epochs: append(retries, Epoch{0b01001, 1, 2, 1, 0b00010})}, []bool{false, true}},
		{"a copy with the value", Poll{Quorum: 2, Epochs: append(retries, Epoch{0b01001, 1, 2, 1, 0b10000})}, []bool{false, false}},
		{"voters of no known epoch", Poll{Quorum: 2, Epochs: retries[:1]}, []bool{false, false}},
	} {
		p := c.poll
		p.Add(5, 0b00011, nil)
		p.Add(9, 0b11100, nil)
		p.Count()
		require.Equal(t, c.outvoted, []bool{p.Values[0].Outvoted, p.Values[1].Outvoted}, c.name)
	}
}
