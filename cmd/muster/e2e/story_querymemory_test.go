//go:build integration

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestABroadQueryTakesNoMemoryFromWrites queries 20 million points, about 700 MB, from a node with
// a 256 MiB memory budget. The query must fail with advice, the node's memory use must stay low,
// and no concurrent write may be refused.
func TestABroadQueryTakesNoMemoryFromWrites(t *testing.T) {
	t.Parallel()
	n := smallNode(t)
	const series, steps, budget = 10_000, 2000, 256 << 20
	now := time.Now().Truncate(time.Second)
	first := now.Add(-steps * time.Second)
	for at := first; at.Before(now); at = at.Add(4 * time.Minute) {
		for k := 0; k < series; k += 1000 {
			accept(t, n, "broad", snappy.Encode(nil, body(batch(fmt.Sprintf("m%d", k), 1000, at.UnixMilli())...)))
		}
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	beside := &sender{node: n, name: "beside"}
	done := make(chan struct{})
	go func() {
		defer close(done)
		beside.run(ctx, now.UnixMilli())
	}()
	moreRounds(t, []*sender{beside}, 3)

	q := url.Values{"query": {`{job="test"}`}, "start": {fmt.Sprint(first.Unix())}, "end": {fmt.Sprint(now.Unix())}, "step": {"1"}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.Write+"/api/v1/query_range?"+q.Encode(), nil)
	require.NoError(t, err)
	req.Header.Set("THANOS-TENANT", "broad")
	resp, err := http.DefaultClient.Do(req)
	require.NoError(t, err)
	defer resp.Body.Close()
	var answer struct{ Error string }
	require.NoError(t, json.NewDecoder(resp.Body).Decode(&answer))
	require.Equal(t, http.StatusUnprocessableEntity, resp.StatusCode, answer.Error)
	require.Contains(t, answer.Error, "ask for a shorter range, a larger step or fewer series")

	moreRounds(t, []*sender{beside}, 10)
	stop()
	<-done
	require.Empty(t, beside.refused)
	require.Less(t, peakMemory(t, n.PID()), int64(budget*3/2), "the program itself and what Go keeps included")
}

// Each of the panels needs most of the memory that one tenant's queries may use on a node. The negation prevents a fold.
func TestTwentyPanelsOfThreeTenantsAreAnsweredBesideWrites(t *testing.T) {
	t.Parallel()
	const series, steps, panels = 2000, 1200, 20
	f, tenants := smallCluster(t, 3), []string{"a", "b", "c"}
	now := time.Now().Truncate(time.Second)
	first := now.Add(-steps * time.Second)
	for at := first; at.Before(now); at = at.Add(4 * time.Minute) {
		for i, tenant := range tenants {
			accept(t, f.Nodes[i], tenant, snappy.Encode(nil, body(batch("m", series, at.UnixMilli())...)))
		}
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	accept(t, f.Nodes[0], "load", snappy.Encode(nil, body(batch("first", senderSeries, now.UnixMilli())...)))
	senders, stopped := sendThroughEach(ctx, f, now.UnixMilli())
	moreRounds(t, senders, 3)

	q := url.Values{"query": {"count(-m)"}, "start": {fmt.Sprint(first.Unix())}, "end": {fmt.Sprint(now.Unix())}, "step": {"1"}}
	var loading sync.WaitGroup
	for i := range panels {
		loading.Go(func() {
			n := f.Nodes[i/len(tenants)%len(f.Nodes)]
			got, err := fleet.Ask(ctx, http.DefaultClient, http.MethodGet, "http://"+n.Write+"/api/v1/query_range?"+q.Encode(), map[string]string{"THANOS-TENANT": tenants[i%len(tenants)]}, nil)
			if points := bytes.Count(got.Body, fmt.Appendf(nil, `,"%d"]`, series)); err != nil || got.Header.Get("Muster-Complete") != "true" || points != steps+1 {
				t.Errorf("panel %d has %d correct points: %v %.300s", i, points, err, got.Body)
			}
		})
	}
	loading.Wait()

	moreRounds(t, senders, 3)
	stop()
	stopped()
	for _, s := range senders {
		require.Empty(t, s.refused)
	}
}

// smallNode starts a single-node cluster with a small memory budget.
func smallNode(t *testing.T) *fleet.Node { return smallCluster(t, 1).Nodes[0] }

// smallCluster starts a cluster whose nodes have a small memory budget and all series.
func smallCluster(t *testing.T, nodes int) *fleet.Fleet {
	t.Helper()
	bin, err := built()
	require.NoError(t, err)
	dir, err := os.MkdirTemp("", "fleet")
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	ctx, cancel := context.WithTimeout(t.Context(), 2*testkit.Patience)
	defer cancel()
	f, err := fleet.Start(ctx, fleet.Config{
		Binary: bin, Dir: dir, Nodes: nodes, Factor: nodes, Args: []string{"--memory-budget", "256MiB", "--write-quorum-timeout", "50s"},
	})
	require.NoError(t, err)
	t.Cleanup(f.Stop)
	return f
}

// accept retries a write request until it is acknowledged.
func accept(t *testing.T, n *fleet.Node, tenant string, raw []byte) {
	t.Helper()
	attempt := 0
	require.Eventually(t, func() bool {
		status, _ := n.Post(t.Context(), http.DefaultClient, tenant, raw, attempt)
		attempt++
		return status/100 == 2
	}, testkit.Patience, 50*time.Millisecond)
}

// peakMemory returns the peak resident memory of a process, in bytes.
func peakMemory(t *testing.T, pid int) int64 {
	t.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		testkit.Missing(t, "the /proc of Linux: "+err.Error())
	}
	_, rest, _ := strings.Cut(string(b), "VmHWM:")
	text, _, ok := strings.Cut(rest, "kB")
	require.True(t, ok)
	kb, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	require.NoError(t, err)
	return kb << 10
}
