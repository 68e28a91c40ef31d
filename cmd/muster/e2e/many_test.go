//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/tsdb"
)

// TestManyIdleTenants is a manual benchmark. With MUSTER_MANY=10000 it runs a server with that many
// tenants, each with 15 days of blocks in the layout of an earlier release, and logs time and
// memory use. One tenant in twenty receives writes. MUSTER_MANY_DIR sets the directory for the
// blocks, which need 2 MB per tenant.
func TestManyIdleTenants(t *testing.T) {
	tenants, err := strconv.Atoi(testOptions["MUSTER_MANY"])
	if err != nil {
		t.Skip("set MUSTER_MANY to a number of tenants")
	}
	const days, each = 15, 12
	dir, err := os.MkdirTemp(testOptions["MUSTER_MANY_DIR"], "many")
	require.NoError(t, err)
	defer os.RemoveAll(dir)
	bin, err := built()
	require.NoError(t, err)
	f, err := fleet.Start(t.Context(), fleet.Config{Binary: bin, Dir: dir, Nodes: 1, Factor: 1})
	require.NoError(t, err)
	defer f.Stop()
	n := f.Nodes[0]
	cli := func(args ...string) string {
		t.Helper()
		out, err := n.CLI(t.Context(), args...)
		require.NoError(t, err, "%v", args)
		return string(out)
	}
	id := func(k int) string { return fmt.Sprintf("team-%05d", k) }
	// writes sends three samples to every step-th tenant, eight requests at a time.
	writes := func(step int) time.Duration {
		t.Helper()
		began := time.Now()
		var g errgroup.Group
		g.SetLimit(8)
		for k := 0; k < tenants; k += step {
			g.Go(func() error {
				raw := snappy.Encode(nil, body(batch("up", 3, time.Now().UnixMilli())...))
				if status, text := n.Post(t.Context(), http.DefaultClient, id(k), raw, 0); status != 204 {
					return fmt.Errorf("%s: %d %s", id(k), status, text)
				}
				return nil
			})
		}
		require.NoError(t, g.Wait())
		return time.Since(began)
	}

	var file strings.Builder
	for k := range tenants {
		fmt.Fprintf(&file, "- id: %s\n", id(k))
	}
	list := filepath.Join(dir, "tenants.yaml")
	require.NoError(t, os.WriteFile(list, []byte(file.String()), 0o600))
	began := time.Now()
	cli("settings", "set", fmt.Sprintf("max_tenants=%d", tenants+10))
	cli("tenant", "apply", "-f", list)
	t.Logf("%d tenants created in %v", tenants, time.Since(began).Round(time.Second))
	writes(tenants)
	type made struct {
		ID      string
		Version uint64 // for a tenant that was never changed, this is the revision that created it, which also identifies its data directory
	}
	var all struct{ Tenants []made }
	require.NoError(t, json.Unmarshal([]byte(cli("tenant", "list", "-o", "json")), &all))
	require.Len(t, all.Tenants, tenants)
	n.Stop()

	from := time.Now().Add((2 - days*24) * time.Hour).Truncate(2 * time.Hour)
	blocks := filepath.Join(dir, "blocks")
	for k := range days*each - 3 {
		writeBlock(t, blocks, from.Add(time.Duration(k)*2*time.Hour))
	}
	home := func(k made) string {
		return filepath.Join(n.Dir, "tenants", tsdb.Key{Tenant: k.ID, Incarnation: k.Version}.String())
	}
	require.DirExists(t, home(all.Tenants[0]), "the first has written")
	for _, k := range all.Tenants {
		linkTree(t, blocks, home(k))
	}

	for _, round := range []string{"first start", "second start"} {
		began = time.Now()
		require.NoError(t, n.Start(t.Context()))
		for n.AwaitReady(t.Context()) != nil {
			require.True(t, n.Running(), "it has ended")
		}
		t.Logf("%s: ready in %v", round, time.Since(began).Round(time.Second))
		t.Logf("one in twenty has written in %v", writes(20).Round(time.Millisecond))
		for minute := range 3 {
			<-time.After(time.Minute)
			writes(20)
			memory, err := fleet.OwnMemoryOf(n.PID())
			require.NoError(t, err)
			t.Logf("after %d minutes: %d MiB; %s", minute+1, memory>>20, resourcesOf(t, n))
		}
		began = time.Now()
		samples := cli("query", "-t", id(tenants/2), "-o", "json", fmt.Sprintf("sum(count_over_time(old[%dd]))", days+1))
		require.Contains(t, samples, fmt.Sprintf("%q", strconv.Itoa((days*each-3)*20)))
		t.Logf("%d days of a tenant read in %v", days, time.Since(began).Round(time.Millisecond))
		t.Log(cli("cluster", "status"))
		n.Stop()
	}
}

// resourcesOf returns the metrics of the node that count system resources.
func resourcesOf(t *testing.T, n *fleet.Node) string {
	t.Helper()
	var all []string
	require.NoError(t, n.Metrics(t.Context(), func(name string, value float64) {
		if strings.HasPrefix(name, "process_open_fds") || strings.HasPrefix(name, "process_resident_memory") || strings.HasPrefix(name, "muster_process_memory_maps") {
			all = append(all, fmt.Sprintf("%s %.0f", name, value))
		}
	}))
	return strings.Join(all, ", ")
}

// writeBlock writes a two-hour block with ten series of two samples each.
func writeBlock(t *testing.T, dir string, from time.Time) {
	t.Helper()
	w, err := promtsdb.NewBlockWriter(slog.New(slog.DiscardHandler), dir, (2 * time.Hour).Milliseconds())
	require.NoError(t, err)
	defer w.Close()
	app := w.Appender(t.Context())
	for _, at := range []time.Time{from, from.Add(time.Hour)} {
		for _, s := range batch("old", 10, at.UnixMilli()) {
			_, err := app.Append(0, s.labels, s.t, s.v)
			require.NoError(t, err)
		}
	}
	require.NoError(t, app.Commit())
	_, err = w.Flush(t.Context())
	require.NoError(t, err)
}

// linkTree copies a directory tree with hard links.
func linkTree(t *testing.T, from, to string) {
	t.Helper()
	require.NoError(t, filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		into := filepath.Join(to, strings.TrimPrefix(path, from))
		if d.IsDir() {
			return os.MkdirAll(into, 0o700)
		}
		return os.Link(path, into)
	}))
}
