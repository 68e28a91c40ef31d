package throttle

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReplayedTenantsAreLimitedBeforeTheNextMeasurement(t *testing.T) {
	withNode(t, func(t *testing.T, n *modelNode) {
		large := n.load("large", 60*percent)
		n.Governor = New(n.cfg)
		n.Update(0)
		limits := n.Open("large", large)
		require.True(t, limits.MayGrow(90*percent), "a sole tenant has no limit")
		n.Open("small", n.heads["small"])
		require.False(t, limits.MayGrow(90*percent))
		require.True(t, limits.MayGrow(large.bytes))
	})
}
