//go:build integration

package e2e

import (
	"fmt"
	"net/url"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestADeletedValueIsErasedEverywhereWithThanos deletes a value that is in a compacted block, in an uploaded
// block and in the WALs, while one node is down.
func TestADeletedValueIsErasedEverywhereWithThanos(t *testing.T) {
	t.Parallel()
	testkit.Thanos(t)
	const secret = "leaked-7f3a9c51e2b8"
	bucket, gateway := t.TempDir(), freeAddress(t, "127.0.0.1")
	conf := fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", bucket)
	b := thanosBed{bed: slottedBed(t, 3, 3, fewSlots, func(c *server.Config) { c.Bucket, c.StoreGateway.Shards = []byte(conf), [][]string{{gateway}} })}
	b.save("bucket.yaml", conf)
	b.cli(0, "settings", "set", "history=read")
	b.cli(0, "tenant", "create", "team-a", "--out-of-order-window", "4d", "--retention", "5d")
	var kept []sample
	write := func(samples []sample) {
		leaked := slices.Clone(samples)
		for i := range leaked {
			leaked[i].labels = labels.FromStrings("__name__", "c_total", "password", secret)
		}
		kept = append(kept, samples...)
		b.write(0, "team-a", slices.Concat(samples, leaked)...)
	}
	compact := func(deleteDelay string) string {
		out, err := exec.CommandContext(t.Context(), "thanos", "compact", "--objstore.config", conf, "--data-dir", t.TempDir(), "--http-address", freeAddress(t, b.net+".9"),
			"--compact.enable-vertical-compaction", "--deduplication.replica-label=receive_replica", "--downsampling.disable", "--consistency-delay=0s", "--delete-delay="+deleteDelay).CombinedOutput()
		require.NoError(t, err, "%s", out)
		return string(out)
	}
	erase := func() string {
		return b.cli(0, "bucket", "erase", "--objstore.config-file", filepath.Join(b.dir, "bucket.yaml"), "--scratch-dir", b.dir)
	}
	check := func(when string, nodes int) {
		for _, n := range b.nodes[:nodes] {
			b.exact("through "+n.cfg.Name+when, n.cfg.Write, "c_total", kept)
			text, err := b.get(n.cfg.Write, "team-a", "label/password/values", url.Values{})
			require.NoError(t, err)
			require.NotContains(t, text, secret)
		}
	}
	reaches := func(state string) { b.bed.shows(0, `"state": "`+state+`"`, "series", "deletions", "-o", "json") }

	// Only the gateway can serve the imported samples.
	day := time.Now().Truncate(24 * time.Hour)
	kept = counter(day.Add(-240*time.Hour), 100)
	leaked := sample{labels.FromStrings("__name__", "c_total", "password", secret), kept[5].t, 1}
	elsewhere := openBucket(t, fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", t.TempDir()))
	b.cli(0, "bucket", "import", "-t", "team-a", "--no-wait", uploadBlock(t, elsewhere, nil, append(slices.Clone(kept), leaked)))
	old := counter(day.Add(-48*time.Hour), 600)
	for _, part := range [][]sample{slices.Concat(old[:200], old[220:]), old[200:220]} {
		write(part)
		b.cutAndShip("team-a")
	}
	require.Contains(t, compact("48h"), "marking compacted block for deletion")
	write(counter(time.Now().Truncate(time.Second).Add(-10*time.Minute), 20))
	b.relist()
	_, stop := b.startGateway(gateway)
	for _, dir := range []string{bucket, b.nodes[0].cfg.DataDir, b.nodes[1].cfg.DataDir, b.nodes[2].cfg.DataDir} {
		require.NotEmpty(t, testkit.FilesContaining(t, dir, secret))
	}

	b.stop(2)
	b.cli(0, "series", "delete", "--tenant", "team-a", "--now", `{password=~"leaked-.+"}`)
	check(" after the deletion", 2)
	require.Contains(t, erase(), "the nodes have not erased it yet")
	check(" while the gateway serves the originals", 2)
	reaches("erasing")

	b.start(2)
	b.settle()
	b.cutAndShip("team-a")
	reaches("erased_on_nodes")
	compact("48h") // still sees the marked originals
	out := erase()
	require.Contains(t, out, "0 rewritten")
	require.Contains(t, out, "once they are deleted")
	reaches("erased_on_nodes")
	compact("0s")
	require.Contains(t, erase(), "is erased")
	reaches("erased")
	require.Empty(t, testkit.FilesContaining(t, bucket, secret))
	require.Empty(t, testkit.FilesContaining(t, b.dir, secret))

	stop()
	b.startGateway(gateway)
	b.cli(0, "series", "forget", "--tenant", "team-a", matchIn(t, out, `deletion (\d+)`))
	check(" without the deletion's record", 3)
	api := freeAddress(t, b.net+".9")
	b.startThanos([]string{"query", "--query.replica-label", "receive_replica", "--http-address", api, "--grpc-address", freeAddress(t, b.net+".8"), "--endpoint", gateway})
	b.exact("in the bucket alone", api, "c_total", kept)
}
