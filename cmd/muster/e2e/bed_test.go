package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/cmd/muster/cli"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// bed is a test bed: a cluster of real nodes in this process. Each node has its own IP address, so
// that it can be restarted on the same ports. In tests run by inBubble, the clock is virtual and
// the network is in memory.
type bed struct {
	t     *testing.T
	dir   string
	net   string
	nodes []*running
	// client is an HTTP client that works with both the real and the in-memory network.
	client *http.Client
}

type running struct {
	cfg  server.Config
	node *server.Node
	end  context.CancelFunc
	done chan error
}

var networks atomic.Int32

// fewSlots is a slot count small enough for every slot to receive some series in a test. A ring
// with the default number of slots is slow under the race detector.
const fewSlots = 256

// newBed starts the nodes and forms a cluster with the commands that an operator would run.
func newBed(t *testing.T, nodes, factor int, change ...func(*server.Config)) *bed {
	t.Helper()
	return slottedBed(t, nodes, factor, state.DefaultSlots, change...)
}

// slottedBed is like newBed with a custom number of slots.
func slottedBed(t *testing.T, nodes, factor, slots int, change ...func(*server.Config)) *bed {
	t.Helper()
	if nodes > 1 && testkit.WorldOf(t) == nil {
		testkit.RequireIntegration(t, "several nodes need inBubble or the build tag integration")
	}
	b := emptyBed(t, nodes, change...)
	b.form(factor, slots)
	if nodes > 1 { // spread even the tests' small tenants over all nodes; see shardedBed
		b.cli(0, "settings", "set", "tenant_defaults.shards=all")
	}
	b.settle()
	return b
}

// form starts all nodes, creates a cluster on the first, and joins the others.
func (b *bed) form(factor, slots int) {
	b.t.Helper()
	t, nodes := b.t, len(b.nodes)
	for i := range nodes {
		b.start(i)
	}
	var made struct {
		JoinTokens []string `json:"join_tokens"`
	}
	out := b.cli(0, "cluster", "init", "--name", "test", "--tenant-auth", "header",
		"--replication-factor", strconv.Itoa(factor), "--slots", strconv.Itoa(slots), "--join-tokens", strconv.Itoa(max(1, nodes-1)), "-o", "json")
	require.NoError(t, json.Unmarshal([]byte(out), &made))
	for i := 1; i < nodes; i++ {
		b.join(i, made.JoinTokens[i-1], 0)
	}
}

// join joins node i to the cluster through another node. It retries, because a join can time out on
// a busy machine.
func (b *bed) join(i int, token string, through int) {
	b.t.Helper()
	testkit.Eventually(b.t, b.nodes[i].cfg.Name+" has joined", func() error {
		if _, msg, code := b.try(i, "cluster", "join", "--token", token, b.nodes[through].node.Door.Addr().String()); code != 0 {
			return fmt.Errorf("exit %d: %s", code, msg)
		}
		return nil
	})
}

// joinAgain discards the control state of node i and rejoins it through another node. It uses JSON
// output, so that the command does not wait until the cluster tolerates a node failure: too few
// nodes are running for that.
func (b *bed) joinAgain(i int, token string, through int) {
	b.t.Helper()
	testkit.Eventually(b.t, b.nodes[i].cfg.Name+" has joined again", func() error {
		if _, msg, code := b.try(i, "cluster", "join", "--reset-control-state", "--token", token, b.nodes[through].node.Door.Addr().String(), "-o", "json"); code != 0 {
			return fmt.Errorf("exit %d: %s", code, msg)
		}
		return nil
	})
}

func emptyBed(t *testing.T, nodes int, change ...func(*server.Config)) *bed {
	t.Helper()
	testkit.Long(t)
	b, parent := &bed{t: t, net: fmt.Sprintf("127.%d.%d", 20+rand.IntN(200), networks.Add(1)%250), client: http.DefaultClient}, ""
	if w := testkit.WorldOf(t); w != nil {
		b.net, b.client, parent = strings.TrimSuffix(w.Host(1), ".1"), w.Client, w.Dir
	}
	var err error
	b.dir, err = os.MkdirTemp(parent, "bed") // Unix socket paths must be short
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(b.dir) })
	for range nodes {
		b.add(change...)
	}
	t.Cleanup(func() {
		for i := range b.nodes {
			b.stop(i)
		}
	})
	return b
}

// add configures another node without starting it.
func (b *bed) add(change ...func(*server.Config)) {
	i := len(b.nodes)
	cfg := server.Config{
		Name: fmt.Sprintf("n%d", i+1), DataDir: filepath.Join(b.dir, fmt.Sprintf("n%d", i+1)),
		Advertise: fmt.Sprintf("%s.%d", b.net, i+1), BlockDuration: 2 * time.Hour, QuorumTimeout: 5 * time.Second,
		MaxRequestBytes: 32 << 20, MaxDecodedBytes: 128 << 20, TenantHeader: "THANOS-TENANT",
		StoreTLS: server.StoreTLS{Mode: "off"}, Version: "test", Log: testLog(b.t, i), PreviousViewWait: 20 * time.Millisecond,
		Timing: timing.Timing{
			Heartbeat: 2 * time.Second, Election: 2 * time.Second, Lease: 1800 * time.Millisecond, // Raft timeouts long enough to avoid elections on a busy machine
			Report: 200 * time.Millisecond, Round: 200 * time.Millisecond, Stable: 500 * time.Millisecond, Pair: 500 * time.Millisecond,
			Hold: 2 * time.Second, Batch: 200 * time.Millisecond, Commit: 250 * time.Millisecond,
		},
	}
	if testkit.WorldOf(b.t) == nil {
		cfg.Timing.Fresh = patientFresh
	}
	any := cfg.Advertise + ":0"
	cfg.Write, cfg.HTTP, cfg.GRPC, cfg.Peer = any, any, any, any
	for _, f := range change {
		f(&cfg)
	}
	b.nodes = append(b.nodes, &running{cfg: cfg})
}

// grow starts another node and joins it to the cluster through n2.
func (b *bed) grow(change ...func(*server.Config)) {
	b.t.Helper()
	var made struct {
		Token string `json:"token"`
	}
	require.NoError(b.t, json.Unmarshal([]byte(b.cli(0, "token", "create", "--role", "node", "-o", "json")), &made))
	b.add(change...)
	last := len(b.nodes) - 1
	b.start(last)
	b.join(last, made.Token, 1)
}

// testLog returns a logger that writes the warnings of node i to the test log.
func testLog(t *testing.T, i int) *slog.Logger {
	level := slog.LevelWarn
	if testOptions["MUSTER_TEST_LOG"] != "" {
		level = slog.LevelDebug
	}
	return slog.New(slog.NewTextHandler(testWriter{t}, &slog.HandlerOptions{Level: level})).With("node", fmt.Sprintf("n%d", i+1))
}

type testWriter struct{ t *testing.T }

func (w testWriter) Write(b []byte) (int, error) {
	defer func() { _ = recover() }() // a goroutine may still log after the test has ended
	w.t.Log(strings.TrimSpace(string(b)))
	return len(b), nil
}

func (b *bed) start(i int) {
	b.t.Helper()
	r := b.nodes[i]
	n, err := server.New(r.cfg)
	require.NoError(b.t, err)
	require.NoError(b.t, n.Open(context.Background()))
	a := n.Addresses() // the node reuses these addresses after a restart
	r.cfg.Write, r.cfg.HTTP, r.cfg.GRPC, r.cfg.Peer = a.Write, a.HTTP, a.GRPC, a.Peer
	ctx, end := context.WithCancel(context.Background())
	r.node, r.end, r.done = n, end, make(chan error, 1)
	go func() { r.done <- n.Run(ctx) }()
}

// stop stops node i if it is running.
func (b *bed) stop(i int) {
	r := b.nodes[i]
	if r.node == nil {
		return
	}
	r.end()
	err := <-r.done
	cerr := r.node.Close()
	if err == nil {
		err = cerr
	}
	r.node = nil
	if err != nil {
		b.t.Errorf("n%d: %v", i+1, err)
	}
}

// cli runs a command against node i and requires it to succeed. Because the leader can change on a
// busy machine, it retries while there is no leader.
func (b *bed) cli(i int, args ...string) string {
	b.t.Helper()
	out, msg, code := b.try(i, args...)
	for deadline := time.Now().Add(testkit.Patience); code == exitNoLeader && time.Now().Before(deadline); {
		<-time.After(50 * time.Millisecond)
		out, msg, code = b.try(i, args...)
	}
	require.Zero(b.t, code, "muster %s: %s%s", strings.Join(args, " "), msg, out)
	return out
}

// try runs a command against node i and returns its stdout, stderr and exit code.
func (b *bed) try(i int, args ...string) (out, msg string, code int) {
	var o, e bytes.Buffer
	ctx, cancel := context.WithTimeout(context.Background(), testkit.Patience)
	defer cancel()
	if !slices.Contains(args, "--server") {
		args = slices.Concat(args, []string{"--data-dir", b.nodes[i].cfg.DataDir})
	}
	code = cli.Run(ctx, slices.Concat([]string{"muster"}, args), &o, &e)
	return o.String(), e.String(), code
}

// settle waits until every running node is ready and reports a healthy cluster in which no slots
// are moving and all former epochs are closed.
func (b *bed) settle() {
	b.t.Helper()
	testkit.Eventually(b.t, "the cluster settles", func() error {
		for i, r := range b.nodes {
			if r.node == nil {
				continue
			}
			if err := r.node.Ready.Err(); err != nil {
				return fmt.Errorf("n%d: %w", i+1, err)
			}
			if !r.node.StateConfirmed.Load() { // the node uploads no blocks until the leader has confirmed its control state
				return fmt.Errorf("no leader has confirmed the state of n%d", i+1)
			}
			out, msg, code := b.try(i, "cluster", "status", "-o", "json")
			if code != 0 {
				return fmt.Errorf("n%d: exit %d: %s%s", i+1, code, msg, out)
			}
			var st clusterstatus.Status
			if err := json.Unmarshal([]byte(out), &st); err != nil {
				return err
			}
			if err := checkVotes(st); err != nil {
				return err
			}
			for _, ring := range st.Rings {
				if ring.Short+ring.Moving > 0 {
					return fmt.Errorf("ring %s: %d short, %d moving", ring.Name, ring.Short, ring.Moving)
				}
			}
			for _, ring := range r.node.Cluster.State().Rings() {
				if open := len(ring.Table.Open()); open > 0 {
					return fmt.Errorf("n%d: ring %s: %d epochs are not closed", i+1, ring.Spec.GetName(), open)
				}
			}
		}
		return nil
	})
}

// checkVotes returns an error while there are too few voters to tolerate the failure of one.
func checkVotes(st clusterstatus.Status) error {
	voters := 0
	for _, n := range st.Nodes {
		if n.Role == "leader" || n.Role == "voter" {
			voters++
		}
	}
	if want := min(3, len(st.Nodes)); voters < want {
		return fmt.Errorf("%d voters, want %d", voters, want)
	}
	return nil
}

// sample is a sample to write.
type sample struct {
	labels labels.Labels
	t      int64
	v      float64
}

func body(samples ...sample) []byte {
	var wr prompb.WriteRequest
	for _, s := range samples {
		wr.Timeseries = append(wr.Timeseries, prompb.TimeSeries{
			Labels: prompb.FromLabels(s.labels, nil), Samples: []prompb.Sample{{Value: s.v, Timestamp: s.t}},
		})
	}
	raw, err := wr.Marshal()
	if err != nil {
		panic(err)
	}
	return raw
}

// post sends a remote-write request body to the write port of node i.
func (b *bed) post(i int, tenant string, raw []byte, header ...string) (status int, text string) {
	b.t.Helper()
	req, err := http.NewRequest(http.MethodPost, "http://"+b.nodes[i].cfg.Write+"/api/v1/receive", bytes.NewReader(raw))
	require.NoError(b.t, err)
	req.Header.Set("Content-Encoding", "snappy")
	req.Header.Set("Content-Type", "application/x-protobuf")
	req.Header.Set("X-Prometheus-Remote-Write-Version", "0.1.0")
	if tenant != "" {
		req.Header.Set("THANOS-TENANT", tenant)
	}
	for k := 0; k+1 < len(header); k += 2 {
		req.Header.Set(header[k], header[k+1])
	}
	resp, err := b.client.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	require.NoError(b.t, err)
	return resp.StatusCode, string(answer)
}

// verdict retries a write request until the status is not 503 or a rate limit refuses it, and returns that response.
func (b *bed) verdict(i int, tenant string, raw []byte, header ...string) (status int, text string) {
	b.t.Helper()
	testkit.Eventually(b.t, "a verdict of n"+strconv.Itoa(i+1), func() error {
		status, text = b.post(i, tenant, raw, header...)
		if status == http.StatusServiceUnavailable && !strings.Contains(text, "exceeds its rate limit") {
			return errors.New(text)
		}
		return nil
	})
	return status, text
}

// write sends samples through node i until they are acknowledged.
func (b *bed) write(i int, tenant string, samples ...sample) {
	b.t.Helper()
	raw := snappy.Encode(nil, body(samples...))
	testkit.Eventually(b.t, "a write through n"+strconv.Itoa(i+1), func() error {
		status, text := b.post(i, tenant, raw, "Retry-Attempt", "1")
		if status/100 == 2 {
			return nil
		}
		require.NotEqual(b.t, 4, status/100, "%d %s", status, text)
		return fmt.Errorf("%d %s", status, text)
	})
}

// query retries a query on node i until the result is complete, and returns the values by series.
func (b *bed) query(i int, args ...string) (got map[string]float64) {
	b.t.Helper()
	testkit.Eventually(b.t, "a complete answer of n"+strconv.Itoa(i+1), func() (err error) {
		got, err = b.ask(i, args...)
		return err
	})
	return got
}

// noTenant waits until a query on node i reports that the tenant does not exist.
func (b *bed) noTenant(i int, id string) {
	b.t.Helper()
	testkit.Eventually(b.t, "n"+strconv.Itoa(i+1)+" knows no tenant "+id, func() error {
		if _, msg, code := b.try(i, "query", "-t", id, "up"); code == 0 || !strings.Contains(msg, "there is no tenant") {
			return fmt.Errorf("exit %d: %s", code, msg)
		}
		return nil
	})
}

func (b *bed) ask(i int, args ...string) (map[string]float64, error) {
	out, msg, code := b.try(i, append([]string{"query", "-o", "json"}, args...)...)
	if code != 0 {
		return nil, fmt.Errorf("exit %d: %s", code, msg)
	}
	var a struct {
		Data struct {
			Result []struct {
				Metric map[string]string `json:"metric"`
				Value  [2]any            `json:"value"`
			} `json:"result"`
		} `json:"data"`
	}
	if err := json.Unmarshal([]byte(out), &a); err != nil {
		return nil, err
	}
	values := map[string]float64{}
	for _, r := range a.Data.Result {
		v, err := strconv.ParseFloat(fmt.Sprint(r.Value[1]), 64)
		if err != nil {
			return nil, err
		}
		values[display.Series(r.Metric)] = v
	}
	return values, nil
}

// batch returns one sample with timestamp t for each of n series.
func batch(name string, n int, t int64) []sample {
	out := make([]sample, n)
	for k := range out {
		out[k] = sample{labels.FromStrings("__name__", name, "instance", fmt.Sprintf("host-%04d", k), "job", "test"), t, float64(k)}
	}
	return out
}
