package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// A node that is down cannot adopt an older marker, but its ID still names the same bucket.
func TestADownNodeWithAYoungerMarkerLeavesQueriesComplete(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		dir := t.TempDir() + "/bucket"
		g := apitest.NewGateway(t, receiverBlock(t, dir, "a", time.Now().Add(-48*time.Hour)))
		late := ulid.MustNewDefault(time.Now().Add(-time.Second))
		b := slottedBed(t, 3, 3, fewSlots, func(c *server.Config) {
			c.Bucket, c.StoreGateway.Shards = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", dir), [][]string{{g.Address}}
		})
		b.write(0, "a", batch("m", 1, time.Now().UnixMilli())...)
		history := []string{"query", "-t", "a", "count_over_time(old[3d]) * 111"}
		time.Sleep(5 * time.Second) // every node reports its ID
		b.stop(2)
		b.shows(0, "111", history...)
		require.NoError(t, os.WriteFile(filepath.Join(dir, "muster/identity", late.String()+".txt"), []byte("x"), 0o600))
		time.Sleep(5 * time.Minute)
		out, msg, _ := b.try(0, history...)
		require.Contains(t, out, "111", msg)
		require.NotContains(t, out+msg, "different bucket")
	})
}
