package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/layout"
)

func TestNodesCompactEraseAndDeleteBlocks(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket, dir := t.TempDir(), t.TempDir()
		b := slottedBed(t, 2, 1, fewSlots, func(c *server.Config) {
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
			c.Purge.CountInterval, c.Purge.DeleteDelay = 10*time.Second, time.Minute
		})
		// await checks the samples until done returns true.
		await := func(samples string, done func() bool) {
			for round := 0; !done(); round++ {
				if round == 60 {
					t.Fatal(b.try(0, "series", "deletions"))
				}
				time.Sleep(10 * time.Second)
				ageDeletionMarks(bucket)
				require.Contains(t, b.cli(round%2, "query", "-t", "a", "-o", "json", "sum(count_over_time(old[1y]))"), samples)
			}
		}
		indexes := func() []string {
			found, _ := filepath.Glob(bucket + "/*/index")
			return found
		}
		b.cli(0, "tenant", "create", "a")
		b.cli(0, "settings", "set", "deletion_delay=1m") // imported blocks are merged only after it
		for i := range time.Duration(3) {
			blockToImport(t, dir, 2, (30*24+1+i)*time.Hour, layout.Thanos{})
		}
		b.cli(1, "bucket", "import", "-t", "a", dir)
		await(`"6000"`, func() bool { return len(indexes()) == 1 })
		require.Contains(t, b.cli(0, "bucket", "import", "-t", "a", dir), "0 new, 3 already imported")

		compacted := indexes()[0]
		b.cli(0, "series", "delete", "-t", "a", "--now", `old{i="0000"}`)
		await(`"3000"`, func() bool { return len(indexes()) == 1 && indexes()[0] != compacted })
		record := func() *clusterpb.SeriesDeletion {
			return b.nodes[0].node.Cluster.State().Tenant("a").GetDeletions().GetRecords()[0]
		}
		await(`"3000"`, func() bool { return record().GetBucketErasedMs() != 0 })
		b.cli(0, "series", "forget", "-t", "a", fmt.Sprint(record().GetId()))
		require.Contains(t, b.cli(0, "query", "-t", "a", "-o", "json", "sum(count_over_time(old[1y]))"), `"3000"`)
		require.Contains(t, b.cli(0, "bucket", "import", "-t", "a", dir), "3 new")
		require.Contains(t, b.cli(1, "query", "-t", "a", "-o", "json", "sum(count_over_time(old[1y]))"), `"6000"`)
	})
}

// ageDeletionMarks makes the marks in a bucket's directory old, because files have the real time.
func ageDeletionMarks(bucket string) {
	marks, _ := filepath.Glob(bucket + "/*/deletion-mark.json")
	for _, mark := range marks {
		_ = os.Chtimes(mark, time.Time{}, time.Unix(1, 0)) // a node may have deleted it
	}
}
