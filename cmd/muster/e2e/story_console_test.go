//go:build integration

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestAViewerSignsIn enters a viewer token on the web console's sign-in page, served on the
// operator port.
func TestAViewerSignsIn(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1, 1)
	w := browse(t, "https://"+b.nodes[0].cfg.HTTP+"/")
	w.write("token", `"`+strings.TrimSpace(b.cli(0, "token", "create", "--role", "viewer"))+`" `) // enter the token with quotes and a space, as after copy and paste
	w.click("sign-in")
	w.sees("cluster", "test")
	w.sees("who", "viewer")
}

// TestAnOperatorWatchesTheCluster opens the console on a node's machine. Another node joins, two
// nodes are killed, and a query can no longer return a complete result.
func TestAnOperatorWatchesTheCluster(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 3)
	ctx, cancel := context.WithTimeout(t.Context(), 4*testkit.Patience)
	defer cancel()
	_, err := f.Nodes[0].CLI(ctx, "tenant", "create", "team-a", "--shards", "all") // so that its queries need the killed nodes
	require.NoError(t, err)
	raw, err := fleet.Samples("up", 100, func(i int) string { return strconv.Itoa(i) }, 1, time.Now())
	require.NoError(t, err)
	require.NoError(t, fleet.Await(ctx, pollInterval, func() error {
		if status, says := f.Nodes[0].Post(ctx, http.DefaultClient, "team-a", raw, 1); status != http.StatusNoContent {
			return fmt.Errorf("%d %s", status, says)
		}
		return nil
	}))
	w := browse(t, openConsole(t, f.Nodes[0].Dir))
	w.sees("cluster", "local")
	w.sees("node-n3", "ready")

	w.goTo("slots")
	w.sees("holder-n1", "256")
	_, err = f.Add(ctx, f.Nodes[0])
	require.NoError(t, err)
	w.sees("holder-n4", "192") // each of the four nodes holds a quarter of the 3 × 256 slot replicas
	w.sees("holder-n1", "192")
	require.NoError(t, f.Settle(ctx))

	w.goTo("")
	w.sees("node-n4", "ready")
	f.Nodes[3].Kill()
	killed := time.Now()
	w.sees("node-n4", "silent")
	t.Logf("a killed node was seen after %v", time.Since(killed))
	w.sees("alarm", "n4")
	w.click("copy")
	command := w.pastes()
	require.Contains(t, w.texts("command"), command)
	require.NotEmpty(t, command)

	f.Nodes[2].Kill()
	w.goTo("query?show=table&expr=count(up)")
	w.sees("incomplete", "n3")
	w.click("partial")
	w.sees("warning", "n3")
}

func TestTheConsoleShowsWhoIsPreferred(t *testing.T) {
	t.Parallel()
	n := newBed(t, 1, 1)
	n.cli(0, "tenant", "create", "pair", "--ha")
	n.write(0, "pair", upOf("eu-west", "prometheus-1"))
	b := browse(t, openConsole(t, n.nodes[0].cfg.DataDir))
	b.sees("who", "admin")
	b.goTo("senders")
	require.Regexp(t, `eu-west\s+pair\s+prometheus-1\s+it was the first to send`, b.sees("groups", "eu-west"))
}
