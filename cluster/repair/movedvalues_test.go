package repair

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// n1 misses the acknowledged value 5, and stores the refused 9. Its slots then move to n4, which stores the sender's retry.
func contestAcrossMove(b *testCluster) contested {
	c := b.contest(false, 9, 5, 5)
	b.moveToN4(time.Now())
	c.put(b.nodes[3], 0, 9)
	return c
}

func TestARefusedValueGetsNoMajorityFromAMoveOfItsSlot(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		c := contestAcrossMove(b)
		c.requireAnswer(0)
		b.down["n2"] = true
		c.requireAnswer(0)
		b.missing("n3", "n1", c.at, 1)
		require.NoError(t, b.nodes[0].healer.round(t.Context()))
		c.requireAnswer(0)
		clear(b.down)
		c.closeWindow()
		c.requireAnswer(5)
		for _, p := range b.nodes {
			require.NotContains(t, c.stored(p), 9.0, p.Name)
		}
	})
}
