package repair

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// To an older release, a ruling is a second value on one node. It then returns the greater value as complete.
func TestNoRulingIsStoredWhileAnOlderReleaseMayReadIt(t *testing.T) {
	onVersion5(t, 3, 3, func(t *testing.T, b *testCluster) {
		c, n3 := b.contest(false, 5, 5, 9), b.nodes[2]
		for _, down := range []bool{true, false} {
			b.down["n1"] = down
			b.missing("n2", "n3", c.at, 1)
			require.NoError(t, n3.healer.round(t.Context()))
			require.Equal(t, []float64{1, 9}, c.stored(n3))
		}
		c.closeWindow()
		c.requireAnswer(5)
		b.Apply(&clusterpb.RaiseVersion{Version: state.NewestVersion})
		c.closeWindow()
		require.Equal(t, []float64{1, 5}, c.stored(n3))
	})
}
