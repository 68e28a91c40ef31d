//go:build integration

package e2e

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// TestACatalogueOfManyBlocks measures the figures in docs/performance.md if MUSTER_BLOCKS is set. One tenant
// has a tenth of the blocks, and 900 tenants share the rest.
func TestACatalogueOfManyBlocks(t *testing.T) {
	count, _ := strconv.Atoi(testOptions["MUSTER_BLOCKS"])
	if count == 0 {
		t.Skip("set MUSTER_BLOCKS to measure")
	}
	ctx, dir := t.Context(), t.TempDir()
	var blocks []apitest.Block
	for i := range count {
		tenant := fmt.Sprint("small-", i%1000)
		if i%10 == 0 {
			tenant = "large"
		}
		blocks = append(blocks, receiverBlock(t, dir, tenant, time.Now().Add(-2*time.Hour-time.Duration(i)*time.Minute)))
	}
	binary, err := built()
	require.NoError(t, err)
	began := time.Now()
	f, err := fleet.Start(ctx, fleet.Config{Binary: binary, Dir: t.TempDir(), Nodes: 1, Factor: 1, Args: []string{
		"--memory-budget", "1GiB", "--store-gateway.address", apitest.NewGateway(t, blocks...).Address,
		"--objstore.config", fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", dir),
	}})
	require.NoError(t, err)
	defer f.Stop()
	n := f.Nodes[0]
	_, err = n.CLI(ctx, "tenant", "create", "large")
	require.NoError(t, err)
	for _, step := range []string{"first listing", "listing after a restart"} {
		metrics := map[string]float64{}
		require.NoError(t, fleet.Await(ctx, 500*time.Millisecond, func() error {
			clear(metrics)
			elapsed := time.Since(began).Seconds()
			if err := n.Metrics(ctx, func(name string, v float64) { metrics[strings.Split(name, "{")[0]] += v }); err != nil || metrics["muster_bucket_catalogue_age_seconds"] > elapsed {
				return fmt.Errorf("not listed yet: %w", err)
			}
			return nil
		}))
		t.Logf("%s: %v, %.1f CPU-seconds, %.0f bucket operations, %.0f MiB resident", step, time.Since(began).Round(time.Second),
			metrics["process_cpu_seconds_total"], metrics["thanos_objstore_bucket_operations_total"], metrics["process_resident_memory_bytes"]/(1<<20))
		began = time.Now()
		out, err := n.CLI(ctx, "query", "-t", "large", "-o", "json", "count_over_time(old[10y])")
		require.NoError(t, err)
		require.Contains(t, string(out), fmt.Sprintf(`"%d"`, (count+9)/10))
		require.NotContains(t, string(out), "warnings")
		t.Logf("query of %d blocks: %v", (count+9)/10, time.Since(began).Round(time.Millisecond))
		n.Stop()
		began = time.Now()
		require.NoError(t, n.Start(ctx))
	}
}
