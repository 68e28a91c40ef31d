//go:build integration

package e2e

import (
	"fmt"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestWrittenNamesSurviveTheCompactorAndCountOnceInThanos(t *testing.T) {
	t.Parallel()
	testkit.Thanos(t)
	conf, gateway := fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", t.TempDir()), freeAddress(t, "127.0.0.1")
	b := thanosBed{bed: slottedBed(t, 1, 1, fewSlots, func(c *server.Config) { c.Bucket, c.StoreGateway.Shards = []byte(conf), [][]string{{gateway}} })}
	b.save("bucket.yaml", conf)
	b.cli(0, "settings", "set", "history=read")
	b.cli(0, "tenant", "create", "team-a", "--out-of-order-window", "4d", "--retention", "5d")
	series := func(metric, name string, age time.Duration, n int) []sample {
		all := counter(time.Now().Truncate(24*time.Hour).Add(-age), n)
		for i := range all {
			all[i].labels = labels.FromStrings("__name__", metric, name, "x")
		}
		return all
	}
	// Only the gateway has the imported series. Overlapping blocks make the Compactor merge them.
	plain, prefixed := series("old_total", "tenant_id", 240*time.Hour, 60), series("old_total", "exported_tenant_id", 240*time.Hour, 40)
	other := series("other_total", "exported_receive_replica", 240*time.Hour, 10)
	elsewhere := openBucket(t, fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", t.TempDir()))
	for _, part := range [][]sample{slices.Concat(plain[:30], prefixed[:30], other), slices.Concat(plain[20:], prefixed[20:])} {
		b.cli(0, "bucket", "import", "-t", "team-a", "--no-wait", uploadBlock(t, elsewhere, nil, part))
	}
	written := series("new_total", "exported_tenant_id", 48*time.Hour, 50)
	b.write(0, "team-a", written...)
	b.cutAndShip("team-a")
	out, err := exec.CommandContext(t.Context(), "thanos", "compact", "--objstore.config", conf, "--data-dir", t.TempDir(), "--http-address", freeAddress(t, b.net+".9"),
		"--compact.enable-vertical-compaction", "--downsampling.disable", "--consistency-delay=0s").CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "marking compacted block for deletion")
	b.relist()
	b.startGateway(gateway)
	b.exact("for the tenant", b.nodes[0].cfg.Write, `old_total{tenant_id="x"}`, plain)
	b.exact("for the tenant", b.nodes[0].cfg.Write, `old_total{exported_tenant_id="x"}`, prefixed)

	api := freeAddress(t, b.net+".9")
	b.startThanos([]string{
		"query", "--query.replica-label", "receive_replica", "--http-address", api, "--grpc-address", freeAddress(t, b.net+".8"),
		"--endpoint", gateway, "--endpoint", b.nodes[0].cfg.GRPC,
	})
	local := counter(time.Now().Truncate(time.Second).Add(-time.Minute), 3)
	b.write(0, "team-a", local...)
	b.exact("from the node", api, "c_total", local)
	b.exact("from the gateway", api, "other_total", other)
	b.exact("from both", api, "new_total", written)
}
