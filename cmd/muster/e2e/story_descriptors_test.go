//go:build integration

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// fewDescriptors is the file descriptor limit of each node in these tests.
const fewDescriptors = 300

// limitedFleet starts three nodes with the given file descriptor limit.
func limitedFleet(t *testing.T, descriptors int, args ...string) *fleet.Fleet {
	t.Helper()
	bin, err := built()
	require.NoError(t, err)
	dir := t.TempDir()
	limited := filepath.Join(dir, "limited")
	script := fmt.Sprintf("#!/bin/sh\nulimit -n %d\nexec %s \"$@\"\n", descriptors, bin)
	require.NoError(t, os.WriteFile(limited, []byte(script), 0o700))
	f, err := fleet.Start(t.Context(), fleet.Config{
		Binary: limited, Dir: dir, Nodes: 3, Factor: 3, Args: args,
	})
	require.NoError(t, err)
	t.Cleanup(f.Stop)
	return f
}

// blocksOn counts the blocks of all tenants on a node's disk.
func blocksOn(t *testing.T, n *fleet.Node) int {
	t.Helper()
	total := 0
	for _, pattern := range []string{"tenants/*/01*", "tenants/*/archive/01*"} {
		found, err := filepath.Glob(filepath.Join(n.Dir, pattern))
		require.NoError(t, err)
		total += len(found)
	}
	return total
}

// TestClusterLivesWithMoreBlocksThanDescriptors is a scaled-down model of a cluster with two weeks
// of blocks and the default file descriptor limit. All replicas have the same blocks, so they would
// all run out of descriptors at the same time.
func TestClusterLivesWithMoreBlocksThanDescriptors(t *testing.T) {
	t.Parallel()
	const tenants, windows, width = 15, 20, 10 * time.Second
	f := limitedFleet(t, fewDescriptors, "--tsdb.block-duration", width.String())
	start := time.Now().Add(-time.Hour).Truncate(width)
	client := &http.Client{}
	for w := range windows {
		at := start.Add(time.Duration(w) * width).UnixMilli()
		raw := snappy.Encode(nil, body(batch("load", 5, at)...))
		for k := range tenants {
			n := f.Nodes[k%len(f.Nodes)]
			require.Eventually(t, func() bool {
				status, says := n.Post(t.Context(), client, fmt.Sprintf("tenant-%02d", k), raw, w)
				if status/100 != 2 {
					t.Logf("window %d of tenant %d: %d %s", w, k, status, says)
				}
				return status/100 == 2
			}, testkit.Patience, 200*time.Millisecond, "window %d of tenant %d; nodes run: %v %v %v", w, k,
				f.Nodes[0].Running(), f.Nodes[1].Running(), f.Nodes[2].Running())
		}
	}
	client.CloseIdleConnections()
	check := func() {
		for _, n := range f.Nodes {
			// Writing all blocks can take long on a busy machine, so fail only if the number of
			// blocks stops growing.
			for have := blocksOn(t, n); have < tenants*windows && n.Running(); have = blocksOn(t, n) {
				require.Eventually(t, func() bool { return blocksOn(t, n) > have || !n.Running() }, testkit.Patience, 100*time.Millisecond, "%s stays at %d blocks", n.Name, have)
			}
			require.True(t, n.Running(), "%s has ended", n.Name)
			require.NoError(t, n.AwaitReady(t.Context()))
		}
		end := start.Add(windows * width)
		for k := range tenants {
			got, err := f.Nodes[k%len(f.Nodes)].Sum(t.Context(), fmt.Sprintf("tenant-%02d", k), "sum(count_over_time(load[1h]))", end)
			require.NoError(t, err)
			require.EqualValues(t, 5*windows, got, "samples of tenant %d", k)
		}
	}
	check()
	// A query over all tenants needs more blocks than can be open at once. It may fail, but the
	// nodes must survive.
	_, err := f.Nodes[0].CLI(t.Context(), "query", "--all-tenants", "--time", end(start.Add(windows*width)), "sum(count_over_time(load[1h]))")
	t.Logf("all tenants: %v", err)
	f.Nodes[1].Kill()
	require.NoError(t, f.Nodes[1].Start(t.Context()))
	check()
	used := 0.0
	require.NoError(t, f.Nodes[1].Metrics(t.Context(), func(name string, v float64) {
		if name == "muster_process_descriptors" {
			used = v
		}
	}))
	require.Positive(t, used)
	require.Less(t, used, float64(fewDescriptors))
}

func end(at time.Time) string { return at.UTC().Format(time.RFC3339) }
