package e2e

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/ship/layout"
)

func TestQueriesStayCompleteWhileTheBucketIsErased(t *testing.T) {
	testkit.Story(t)
	inBubble(t, func(t *testing.T) {
		bucket, dir, scratch, g := t.TempDir(), t.TempDir(), t.TempDir(), apitest.NewGateway(t)
		conf := fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", bucket)
		b := slottedBed(t, 2, 1, fewSlots, func(c *server.Config) { c.Bucket, c.StoreGateway.Shards = []byte(conf), [][]string{{g.Address}} })
		b.cli(0, "settings", "set", "history=read")
		b.cli(0, "tenant", "create", "a")
		blockToImport(t, dir, 3, 5*time.Hour, layout.Thanos{})
		blockToImport(t, dir, 1, 9*time.Hour, layout.Thanos{}) // has only the deleted series
		b.cli(0, "bucket", "import", "-t", "a", "--no-wait", dir)
		b.relist()
		require.NoError(t, g.Sync(bucket))
		require.NoError(t, os.Mkdir(filepath.Join(scratch, "muster-erase-1"), 0o700)) // left by a killed run

		var text strings.Builder
		erase := func(flags ...string) {
			out, msg, code := b.try(1, slices.Concat([]string{"bucket", "erase", "--objstore.config", conf, "--scratch-dir", scratch}, flags)...)
			require.NotEmpty(t, out, msg)
			fmt.Fprintf(&text, "$ %s\n%sexit %d\n\n", strings.Join(append([]string{"muster bucket erase"}, flags...), " "), out, code)
		}
		complete := func(want string) {
			for i := range b.nodes {
				out, msg, _ := b.try(i, "query", "-t", "a", "sum(count_over_time(old[1d])) + 0.5")
				require.Regexp(t, `^info: .* through a Store Gateway\n$`, msg)
				require.Contains(t, out, want+".5")
			}
		}
		propose := func(c *clusterpb.Command) {
			resp, err := b.nodes[0].node.Cluster.Propose(t.Context(), c)
			require.NoError(t, err)
			require.Nil(t, resp.GetRefusal())
		}
		record := func() *clusterpb.SeriesDeletion {
			return b.nodes[0].node.Cluster.State().Tenant("a").GetDeletions().GetRecords()[0]
		}
		change := func(action clusterpb.ChangeDeletion_Action) {
			propose(&clusterpb.Command{Change: &clusterpb.Command_ChangeDeletion{ChangeDeletion: &clusterpb.ChangeDeletion{Tenant: "a", Id: record().GetId(), Action: action}}})
		}
		erase()
		complete("4000")
		propose(&clusterpb.Command{Change: &clusterpb.Command_DeleteSeries{DeleteSeries: &clusterpb.DeleteSeries{
			Tenant: "a", EndMs: math.MaxInt64, Now: true, Selectors: []*clusterpb.SeriesSelector{{Matchers: []*clusterpb.SeriesMatcher{{Name: "i", Value: "0000"}}}},
		}}})
		change(clusterpb.ChangeDeletion_NODES_ERASED)
		erase("--dry-run")
		erase()
		complete("2000") // the gateway still serves the originals
		for id, marked := range markedBlocks(t, bucket) {
			if marked {
				require.NoError(t, os.RemoveAll(filepath.Join(bucket, id)))
			}
		}
		require.NoError(t, g.Sync(bucket))
		complete("2000")
		out, msg, code := b.try(0, "bucket", "import", "-t", "a", "--no-wait", dir)
		require.Contains(t, out, "0 new, 1 already imported, 1 skipped")
		require.Contains(t, msg, fmt.Sprint("hidden or erased by deletion ", record().GetId()))
		require.Equal(t, exitConflict, code)

		foreign := blockToImport(t, bucket, 1, time.Hour, layout.Thanos{Labels: map[string]string{"tenant_id": "a"}})
		erase()
		require.NoError(t, os.RemoveAll(foreign))
		erase("--dry-run")
		require.Zero(t, record().GetBucketErasedMs())
		erase("--tenant", "a", "-o", "json")
		require.NotZero(t, record().GetBucketErasedMs())
		erase()
		change(clusterpb.ChangeDeletion_FORGET)
		complete("2000")
		require.NoError(t, os.Remove(scratch), "the directory is empty")
		golden(t, "bucket_erase", regexp.MustCompile(`\b[0-9A-Z]{26}\b|(deletion |"id": )\d+`).ReplaceAllString(text.String(), "${1}ID"))
	})
}
