package e2e

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

// TestANodeThatIsStoppedAtOnceEndsWell checks that a node shuts down cleanly if it is stopped while
// its listeners are starting.
func TestANodeThatIsStoppedAtOnceEndsWell(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := emptyBed(t, 1)
		stopped, stop := context.WithCancel(t.Context())
		stop()
		for range 20 {
			n, err := server.New(b.nodes[0].cfg)
			require.NoError(t, err)
			require.NoError(t, n.Open(t.Context()))
			require.NoError(t, n.Run(stopped))
			require.NoError(t, n.Close())
		}
	})
}
