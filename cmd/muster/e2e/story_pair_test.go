//go:build integration

package e2e

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

const (
	pairInterval = time.Second
	pairTargets  = 4
	// pairFault is the minimum duration of a fault injected into an HA pair of Prometheus servers.
	// It exceeds the HA failover timeout of two seconds.
	pairFault = 4 * time.Second
)

// TestAPairOfPrometheusServers injects faults into an HA pair of real Prometheus servers, and then
// into the nodes. MUSTER_BACKLOG=1h disconnects one server for that long. If thanos is on the PATH,
// the results of a Thanos Querier are checked too.
func TestAPairOfPrometheusServers(t *testing.T) {
	t.Parallel()
	prom := testkit.Program(t, "prometheus")
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprintf("%d nodes", nodes), func(t *testing.T) {
			t.Parallel()
			f := newFleet(t, nodes, func(c *fleet.Config) { c.Proxied, c.Args = true, []string{"--grpc.tls", "off"} })
			_, err := f.Nodes[0].CLI(t.Context(), "settings", "set", "tenant_defaults.ha.failover=2s")
			require.NoError(t, err)
			targets := countingTargets(t)
			p := pair{t: t, f: f, a: newPairServer(t, prom, "a", f.Nodes[0], targets)}
			p.b = newPairServer(t, prom, "b", f.Nodes[1], targets)
			from := time.Now()
			p.disturbServers()
			p.disturbNodes()
			to := time.Now()
			for _, s := range []*pairServer{p.a, p.b} {
				s.awaitSent(to.Add(pairInterval))
				require.Zero(t, s.metric("prometheus_remote_storage_samples_failed_total"))
			}
			p.check("http://"+f.Nodes[2].Write, from, to)
			if querier := startQuerier(t, f); querier != "" {
				p.check(querier, from, to)
			}
		})
	}
}

// countingTargets starts scrape targets with two counters of elapsed milliseconds. stamped_total
// has an explicit timestamp. plain_total has none, so a delayed scrape gives it a value that is too
// high for its timestamp.
func countingTargets(t *testing.T) (addresses []string) {
	began := time.Now().UnixMilli()
	for range pairTargets {
		target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			now := time.Now().UnixMilli()
			w.Header().Set("Content-Type", "text/plain; version=0.0.4")
			fmt.Fprintf(w, "plain_total %d\nstamped_total %d %d\n", now-began, now-began, now)
		}))
		t.Cleanup(target.Close)
		addresses = append(addresses, target.Listener.Addr().String())
	}
	return addresses
}

type pair struct {
	t    *testing.T
	f    *fleet.Fleet
	a, b *pairServer
}

// roles returns the Prometheus server of the HA pair whose samples are preferred, and the standby.
func (p pair) roles() (preferred, standby *pairServer) {
	p.t.Helper()
	var status clusterstatus.Status
	_, err := p.f.Nodes[2].AdminGet(p.t.Context(), "/api/v1/cluster/status?consistency=local", &status)
	require.NoError(p.t, err)
	require.Len(p.t, status.Groups, 1)
	if status.Groups[0].Preferred == "a" {
		return p.a, p.b
	}
	return p.b, p.a
}

// disturbServers injects each fault into the preferred Prometheus server of the HA pair and into
// the standby.
func (p pair) disturbServers() {
	backlog, _ := time.ParseDuration(testOptions["MUSTER_BACKLOG"])
	for _, fault := range []struct {
		begin func(*pairServer) func()
		lasts time.Duration
	}{{(*pairServer).kill, 0}, {(*pairServer).freeze, 0}, {(*pairServer).cutOff, backlog}} {
		preferred, standby := p.roles()
		undo := fault.begin(preferred)
		<-time.After(max(pairFault, fault.lasts))
		require.NoError(p.t, fleet.AwaitWithin(p.t.Context(), testkit.Patience, 200*time.Millisecond, func(context.Context) error {
			if now, _ := p.roles(); now != standby {
				return fmt.Errorf("%s is still preferred", preferred.name)
			}
			return nil
		}))
		p.recover(undo)
		undo = fault.begin(preferred) // the formerly preferred server is now the standby
		<-time.After(pairFault)
		p.recover(undo)
	}
}

// disturbNodes injects each fault into the leader and into another node.
func (p pair) disturbNodes() {
	ctx := p.t.Context()
	for _, fault := range []func(*fleet.Node) func(){
		func(n *fleet.Node) func() { n.Kill(); return func() { require.NoError(p.t, n.Start(ctx)) } },
		func(n *fleet.Node) func() { n.Freeze(); return n.Thaw },
		func(n *fleet.Node) func() {
			p.f.Links.Isolate(n, p.f.Nodes, true, true)
			return func() { p.f.Links.Heal(true) }
		},
	} {
		for _, leads := range []bool{true, false} {
			var n *fleet.Node
			require.Eventually(p.t, func() bool { n = p.f.Leader(ctx); return n != nil }, testkit.Patience, 200*time.Millisecond)
			if !leads {
				n = p.f.Others(n)[0]
			}
			undo := fault(n)
			<-time.After(pairFault)
			p.recover(undo)
		}
	}
}

// recover ends a fault, and waits until both servers have sent their backlog.
func (p pair) recover(undo func()) {
	undo()
	now := time.Now()
	p.a.awaitSent(now)
	p.b.awaitSent(now)
}

// ask runs a query against a Prometheus API and returns the samples by scrape target.
func (p pair) ask(api, expr string, at time.Time) map[string]map[int64]float64 {
	p.t.Helper()
	all := map[string]map[int64]float64{}
	form := url.Values{"query": {expr}, "time": {at.Format(time.RFC3339Nano)}, "partial_response": {"false"}}
	require.NoError(p.t, fleet.AwaitWithin(p.t.Context(), testkit.Patience, time.Second, func(ctx context.Context) error {
		a, err := fleet.Ask(ctx, http.DefaultClient, http.MethodGet, api+"/api/v1/query?"+form.Encode(), nil, nil)
		results, _ := fleet.Results(a.Body)
		if err != nil || len(results) != pairTargets {
			return fmt.Errorf("%s at %s: %.500s: %w", expr, api, a.Body, err)
		}
		for _, r := range results {
			all[r.Metric["instance"]] = r.Values
		}
		return nil
	}))
	return all
}

// check compares the samples that a query API returns for a time range with the samples in the two
// Prometheus servers.
func (p pair) check(api string, from, to time.Time) {
	span := to.Sub(from).Milliseconds()
	window, interval := fmt.Sprintf("[%dms]", span), pairInterval.Milliseconds()
	stored := p.ask(api, "plain_total"+window, to)
	ofA, ofB := p.ask("http://"+p.a.api, "plain_total"+window, to), p.ask("http://"+p.b.api, "plain_total"+window, to)
	plain, stamped := p.ask(api, "increase(plain_total"+window+")", to), p.ask(api, "increase(stamped_total"+window+")", to)
	for target, samples := range stored {
		times, widest := slices.Sorted(maps.Keys(samples)), int64(0)
		for k := 1; k < len(times); k++ {
			widest = max(widest, times[k]-times[k-1])
			// A busy machine delays scrapes, so a time range without stored samples is an error
			// only if one of the Prometheus servers has samples in it.
			require.Less(p.t, max(p.a.sentBetween(ofA[target], times[k-1], times[k]), p.b.sentBetween(ofB[target], times[k-1], times[k])), 3,
				"scrapes of %s are missing between %d and %d at %s", target, times[k-1], times[k], api)
		}
		require.Less(p.t, len(times), int(span/interval*3/2), "one copy is stored")
		require.InDelta(p.t, span, stamped[target][to.UnixMilli()], float64(interval), "the increase of %s at %s", target, api)
		inOrder := isMonotonic(ofA[target], ofB[target])
		if inOrder {
			require.InDelta(p.t, span, plain[target][to.UnixMilli()], float64(interval), "the increase of %s at %s", target, api)
		}
		p.t.Logf("%s, %s: %d samples for %d intervals, at most %d ms apart; increase %.0f of %d; the servers' own values are in order: %t",
			api, target, len(times), span/interval, widest, plain[target][to.UnixMilli()], span, inOrder)
	}
}

// sentBetween counts a Prometheus server's samples between two times, except those from periods in
// which it was killed or starting.
func (p *pairServer) sentBetween(samples map[int64]float64, from, to int64) (n int) {
	for t := range samples {
		if from < t && t < to && !slices.ContainsFunc(p.unsendable, func(span [2]int64) bool { return span[0] <= t && t <= span[1] }) {
			n++
		}
	}
	return n
}

// isMonotonic reports whether the merged samples of two servers never decrease.
func isMonotonic(a, b map[int64]float64) bool {
	both := maps.Clone(a)
	maps.Copy(both, b)
	var values []float64
	for _, t := range slices.Sorted(maps.Keys(both)) {
		values = append(values, both[t])
	}
	return slices.IsSorted(values)
}

// startQuerier starts a Thanos Querier over the nodes and returns its address, or "" if thanos is
// not on the PATH.
func startQuerier(t *testing.T, f *fleet.Fleet) string {
	t.Helper()
	thanos, err := exec.LookPath("thanos")
	if err != nil {
		t.Log("no thanos on the PATH: only the cluster's own queries are checked")
		return ""
	}
	require.NoError(t, fleet.AwaitWithin(t.Context(), 3*testkit.Patience, time.Second, func(ctx context.Context) error {
		out, err := f.Nodes[0].CLI(ctx, "cluster", "status", "-o", "json")
		if err != nil || strings.Contains(string(out), `"repair"`) { // wait for repairs, because the Querier's deduplication skips samples next to a time range that one replica is missing
			return fmt.Errorf("a node lacks samples: %s: %w", out, err)
		}
		return nil
	}))
	address := freeAddress(t, f.Nodes[0].Host)
	args := []string{"query", "--http-address", address, "--grpc-address", freeAddress(t, f.Nodes[1].Host), "--query.replica-label", "receive_replica"}
	for _, n := range f.Nodes {
		args = append(args, "--endpoint", n.GRPC)
	}
	cmd := exec.Command(thanos, args...)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	return "http://" + address
}
