package e2e

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestHealthOfANodeWithoutACluster(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := emptyBed(t, 1)
		_, msg, code := b.try(0, "health")
		require.Equal(t, exitFailed, code)
		require.Contains(t, msg, "cannot reach a server")
		b.start(0)
		testkit.Eventually(b.t, "the node answers", func() error {
			if _, msg, code := b.try(0, "health"); code != exitOK {
				return errors.New(msg)
			}
			return nil
		})
		_, msg, code = b.try(0, "health", "--ready")
		require.Equal(t, exitUnhealthy, code)
		require.Contains(t, msg, "not ready: belongs to no cluster")
	})
}
