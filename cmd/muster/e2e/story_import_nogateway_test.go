package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/ship/layout"
)

func TestBucketImportWithoutAGatewayWarnsAndEnds(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket, dir := t.TempDir(), t.TempDir()
		b := slottedBed(t, 2, 1, fewSlots, func(c *server.Config) {
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
		})
		b.cli(0, "settings", "set", "history=off")
		b.cli(0, "tenant", "create", "a")
		blockToImport(t, dir, 1, time.Hour, layout.Thanos{})
		out, msg, code := b.try(1, "bucket", "import", "-t", "a", "--timeout", "1m", dir)
		require.Zero(t, code, msg)
		require.Contains(t, out, "imported 1000 samples")
		require.Contains(t, msg, "needs --store-gateway.address")
		require.NotContains(t, out, "can be queried")
	})
}
