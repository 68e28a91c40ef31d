package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/recheck"
)

func TestNodesReadImportedBlocksWithoutAGateway(t *testing.T) {
	testkit.Story(t)
	inBubble(t, func(t *testing.T) {
		bucket, dir := t.TempDir(), t.TempDir()
		b := slottedBed(t, 3, 3, fewSlots, func(c *server.Config) {
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
		})
		statusShows := func(text string) {
			testkit.Eventually(t, "the status shows "+text, func() error {
				if out, _, _ := b.try(0, "cluster", "status"); !strings.Contains(out, text) {
					return fmt.Errorf("status:\n%s", out)
				}
				return nil
			})
		}
		b.cli(0, "tenant", "create", "a")
		blockToImport(t, dir, 1, time.Hour, layout.Thanos{})
		require.Contains(t, b.cli(1, "bucket", "import", "-t", "a", "--timeout", "1m", dir), "can be queried")
		count := []string{"query", "-t", "a", "-o", "json", `sum(count_over_time({__name__=~".+"}[1y]))`}
		require.Contains(t, b.cli(0, count...), `"1000"`)
		statusShows("cached")

		b.cli(0, "settings", "set", "history=off")
		require.Contains(t, b.cli(0, count...), "imported samples of this time range were not read")
		statusShows("history=read")
		_, msg, _ := b.try(0, "settings", "set", "history=all")
		require.Contains(t, msg, "off, read or manage")
		b.cli(0, "settings", "set", "history=read")

		files, err := filepath.Glob(bucket + "/*/chunks/000001")
		require.NoError(t, err)
		sound, id := readText(t, files[0]), filepath.Base(filepath.Dir(filepath.Dir(files[0])))
		damaged := []byte(sound)
		damaged[20] ^= 1
		require.NoError(t, os.WriteFile(files[0], damaged, 0o600))
		out, msg, code := b.try(2, count...)
		require.NotZero(t, code)
		require.Contains(t, out+msg, "block "+id+" is damaged")
		time.Sleep(recheck.Delay)
		statusShows(id)
		require.NoError(t, os.WriteFile(files[0], []byte(sound), 0o600))
		require.Contains(t, b.cli(2, count...), `"1000"`)
	})
}
