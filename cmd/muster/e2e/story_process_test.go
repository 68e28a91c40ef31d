//go:build integration

package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/cli/display"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// newFleet starts a cluster of real processes. Tenants use all slots by default: a tenant with one
// shard is on only three nodes, so a fault that a test injects into a fourth would not affect it.
func newFleet(t *testing.T, nodes int, change ...func(*fleet.Config)) *fleet.Fleet {
	t.Helper()
	bin, err := built()
	require.NoError(t, err)
	dir, err := os.MkdirTemp("", "fleet")
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	ctx, cancel := context.WithTimeout(t.Context(), 2*testkit.Patience)
	defer cancel()
	cfg := fleet.Config{Binary: bin, Dir: dir, Nodes: nodes, Factor: 3, Slots: fewSlots}
	for _, f := range change {
		f(&cfg)
	}
	f, err := fleet.Start(ctx, cfg)
	require.NoError(t, err)
	t.Cleanup(f.Stop)
	t.Cleanup(func() {
		if !t.Failed() {
			return
		}
		for _, n := range f.Nodes {
			if b, err := os.ReadFile(n.LogFile()); err == nil {
				t.Logf("log of %s:\n%s", n.Name, b[max(0, len(b)-4000):])
			}
		}
	})
	if nodes > cfg.Factor {
		_, err = f.Nodes[0].CLI(ctx, "settings", "set", "tenant_defaults.shards=all")
		require.NoError(t, err)
	}
	return f
}

// sender writes one sample per series to one node in each round. Like Prometheus, it retries a
// round until it is acknowledged.
type sender struct {
	node   *fleet.Node
	name   string
	client http.Client

	mu      sync.Mutex
	acked   int
	refused []string // non-2xx responses; connection errors are not recorded
}

const senderSeries = 200

func (s *sender) run(ctx context.Context, start int64) {
	for round := 0; ctx.Err() == nil; round++ {
		raw := snappy.Encode(nil, body(batch(s.name, senderSeries, start+int64(round)*100)...))
		for attempt := 0; ; attempt++ {
			status, text := s.post(raw, attempt)
			s.mu.Lock()
			if status/100 == 2 {
				s.acked++
			} else if status != 0 {
				s.refused = append(s.refused, fmt.Sprintf("round %d, until %s: %d %s", round, time.Now().UTC().Format("15:04:05.000"), status, text))
			}
			s.mu.Unlock()
			if status/100 == 2 {
				<-time.After(writerPause)
				break
			}
			// The write request is retried even if only its acknowledgement was lost, so that the
			// stored samples match the acknowledged ones.
			<-time.After(100 * time.Millisecond)
		}
	}
}

func (s *sender) post(raw []byte, attempt int) (int, string) {
	return s.node.Post(context.Background(), &s.client, "load", raw, attempt)
}

func (s *sender) rounds() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.acked
}

// sendThroughEach starts one sender per node. The senders run until ctx is cancelled, and the
// returned function waits for them to exit.
func sendThroughEach(ctx context.Context, f *fleet.Fleet, start int64) (senders []*sender, done func()) {
	var wg sync.WaitGroup
	for i, n := range f.Nodes {
		s := &sender{node: n, name: fmt.Sprintf("load_%d", i)}
		senders = append(senders, s)
		wg.Go(func() { s.run(ctx, start) })
	}
	return senders, wg.Wait
}

// TestKilledNodeUnderLoad kills the leader with SIGKILL while every node receives writes. The other
// nodes refuse nothing, the killed node's sender loses no samples because it retries, and the
// restarted node rejoins without intervention.
func TestKilledNodeUnderLoad(t *testing.T) {
	t.Parallel()
	f := newFleet(t, 3)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	start := time.Now().Add(-time.Hour).UnixMilli()
	senders, done := sendThroughEach(ctx, f, start)
	moreRounds(t, senders, 5)
	f.Nodes[0].Kill()
	moreRounds(t, senders[1:], 30)
	require.NoError(t, f.Nodes[0].Start(ctx))
	moreRounds(t, senders, 5)
	stop()
	done()
	for i, s := range senders[1:] {
		require.Empty(t, s.refused, "n%d is alive and refuses nothing", i+2)
	}
	require.NoError(t, f.Settle(t.Context()))
	for _, n := range f.Nodes {
		for _, s := range senders {
			got := countOf(t, n, s.name, start, s.rounds())
			require.Equal(t, s.rounds()*senderSeries, got, "acknowledged samples of %s on %s", s.name, n.Name)
		}
	}
}

// moreRounds waits until each sender has had n more write requests acknowledged.
func moreRounds(t *testing.T, senders []*sender, n int) {
	t.Helper()
	want := make([]int, len(senders))
	for i, s := range senders {
		want[i] = s.rounds() + n
	}
	require.Eventually(t, func() bool {
		for i, s := range senders {
			if s.rounds() < want[i] {
				return false
			}
		}
		return true
	}, testkit.Patience, 20*time.Millisecond)
}

// countOf queries a node for the number of samples of a metric.
func countOf(t *testing.T, n *fleet.Node, name string, start int64, rounds int) int {
	t.Helper()
	end := time.UnixMilli(start + int64(rounds)*100 + 2000)
	found, err := n.Sum(t.Context(), "load", fmt.Sprintf(`sum(count_over_time(%s[2h]))`, name), end)
	require.NoError(t, err)
	return int(found)
}

// TestPrometheusWritesToANodeThatIsKilled kills and restarts the node to which a real Prometheus
// writes, then compares the cluster's samples with Prometheus' own, one by one.
func TestPrometheusWritesToANodeThatIsKilled(t *testing.T) {
	t.Parallel()
	prom := testkit.Program(t, "prometheus")
	f := newFleet(t, 3)
	api := startPrometheus(t, prom, f)
	up := func() map[string]string { return promQuery(t, api, "count(up)") }
	require.Eventually(t, func() bool { return up()["{}"] == "3" }, testkit.Patience, 200*time.Millisecond)
	require.Eventually(t, func() bool { return clusterQuery(t, f.Nodes[2], "count(up)")["{}"] == "3" }, testkit.Patience, 200*time.Millisecond)

	from := time.Now().Unix() // Prometheus does not send samples scraped before its queue started
	f.Nodes[1].Kill()
	require.Eventually(t, func() bool { return promTime(t, api, "timestamp(up)") > float64(from+3) }, testkit.Patience, 200*time.Millisecond)
	require.NoError(t, f.Nodes[1].Start(t.Context()))

	// Once Prometheus has scraped past a point in time, the cluster must have the same samples up
	// to that point.
	at := time.Now().Unix()
	require.Eventually(t, func() bool { return promTime(t, api, "timestamp(up)") > float64(at) }, testkit.Patience, 200*time.Millisecond)
	expr := fmt.Sprintf("up[%ds] @ %d", at-from, at)
	raw, err := promAnswer(api, expr)
	require.NoError(t, err)
	own := samplesAfter(raw, from)
	require.Len(t, own, 3)
	for i := 0; ; i++ {
		raw, err := f.Nodes[0].CLI(t.Context(), "query", "-t", "default-tenant", "-o", "json", expr)
		got := samplesAfter(raw, from)
		if err == nil && fmt.Sprint(own) == fmt.Sprint(got) {
			return
		}
		require.Less(t, i, 100, "after %s prometheus has\n%v\nand the cluster\n%v (%v)", time.Unix(from, 0), own, got, err)
		<-time.After(500 * time.Millisecond)
	}
}

// samplesAfter returns the samples of a range vector by series. It omits a sample at the exact
// start of the range, which Prometheus 2 includes and later versions do not.
func samplesAfter(raw []byte, from int64) map[string][]string {
	var a struct {
		Data struct {
			Result []struct {
				Metric map[string]string `json:"metric"`
				Values [][2]any          `json:"values"`
			} `json:"result"`
		} `json:"data"`
	}
	if json.Unmarshal(raw, &a) != nil {
		return nil
	}
	samples := map[string][]string{}
	for _, r := range a.Data.Result {
		for _, v := range r.Values {
			if at, ok := v[0].(float64); ok && at > float64(from) {
				samples[display.Series(r.Metric)] = append(samples[display.Series(r.Metric)], fmt.Sprint(v[0], " ", v[1]))
			}
		}
	}
	return samples
}

// startPrometheus starts a Prometheus that scrapes the three nodes every second and writes to n2.
func startPrometheus(t *testing.T, binary string, f *fleet.Fleet) (api string) {
	t.Helper()
	dir := t.TempDir()
	conf := "global: {scrape_interval: 1s, scrape_timeout: 1s}\nscrape_configs:\n- job_name: muster\n  static_configs:\n  - targets:\n"
	for _, n := range f.Nodes {
		conf += "    - " + n.HTTP + "\n"
	}
	conf += "remote_write:\n- url: http://" + f.Nodes[1].Write + "/api/v1/receive\n  queue_config: {batch_send_deadline: 1s}\n"
	file := filepath.Join(dir, "prometheus.yml")
	require.NoError(t, os.WriteFile(file, []byte(conf), 0o600))
	address := freeAddress(t, f.Nodes[0].Host)
	cmd := exec.Command(binary, "--config.file", file, "--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", address)
	var log bytes.Buffer
	cmd.Stdout, cmd.Stderr = &log, &log
	require.NoError(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("log of prometheus:\n%s", log.String())
		}
	})
	return "http://" + address
}

// promQuery queries Prometheus and returns the values by series. It returns nil while Prometheus is
// starting.
func promQuery(t *testing.T, api, expr string) map[string]string {
	t.Helper()
	raw, err := promAnswer(api, expr)
	if err != nil {
		return nil
	}
	return vectorOf(raw)
}

func promAnswer(api, expr string) ([]byte, error) {
	resp, err := http.Get(api + "/api/v1/query?query=" + url.QueryEscape(expr))
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	return io.ReadAll(resp.Body)
}

func promTime(t *testing.T, api, expr string) float64 {
	t.Helper()
	least := 0.0
	for _, v := range promQuery(t, api, expr) {
		f, err := strconv.ParseFloat(v, 64)
		require.NoError(t, err)
		if least == 0 || f < least {
			least = f
		}
	}
	return least
}

func clusterQuery(t *testing.T, n *fleet.Node, expr string) map[string]string {
	t.Helper()
	out, err := n.CLI(t.Context(), "query", "-t", "default-tenant", "-o", "json", expr)
	if err != nil {
		return map[string]string{"error": err.Error()}
	}
	return vectorOf(out)
}

func vectorOf(raw []byte) map[string]string {
	var a struct {
		Data struct {
			Result []struct {
				Metric map[string]string `json:"metric"`
				Value  [2]any            `json:"value"`
			} `json:"result"`
		} `json:"data"`
	}
	if json.Unmarshal(raw, &a) != nil {
		return nil
	}
	values := map[string]string{}
	for _, r := range a.Data.Result {
		values[display.Series(r.Metric)] = fmt.Sprint(r.Value[1])
	}
	return values
}

func TestDemoEndsByItselfWithAVerdict(t *testing.T) {
	t.Parallel()
	bin, err := built()
	require.NoError(t, err)
	oneDemo.Lock()
	defer oneDemo.Unlock()
	var out bytes.Buffer
	cmd := exec.Command(bin, "demo", "--duration", "15s")
	cmd.Stdout, cmd.Stderr = &out, &out
	require.NoError(t, cmd.Run(), "%s", &out)
	require.Contains(t, out.String(), "every node counts 3 series of up")
	require.Contains(t, out.String(), "count(up) by (tenant_id)")
}
