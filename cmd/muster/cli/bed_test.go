package cli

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

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/cmd/muster/display"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// bed is a cluster of real nodes in this process. Each node has its own address, so that
// it can be stopped and started on the same ports. Within inBubble the clock is virtual
// and the network is in memory.
type bed struct {
	t     *testing.T
	dir   string
	net   string
	nodes []*running
	// client reaches the nodes on either clock.
	client *http.Client
}

type running struct {
	cfg  server.Config
	node *server.Node
	end  context.CancelFunc
	done chan error
}

var networks atomic.Int32

// fewSlots are enough for each slot of a story's ring to get some series. A table of the
// usual size is slow with the race detector.
const fewSlots = 256

// newBed forms a cluster with the same commands as a person.
func newBed(t *testing.T, nodes, factor int, change ...func(*server.Config)) *bed {
	t.Helper()
	return slottedBed(t, nodes, factor, state.DefaultSlots, change...)
}

// slottedBed is newBed with another number of slots.
func slottedBed(t *testing.T, nodes, factor, slots int, change ...func(*server.Config)) *bed {
	t.Helper()
	require.True(t, nodes == 1 || testkit.WorldOf(t) != nil || testkit.Integration, "several nodes need inBubble or the build tag integration")
	b := emptyBed(t, nodes, change...)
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
	b.settle()
	return b
}

// join joins node i through another one, again if a busy machine takes too long.
func (b *bed) join(i int, token string, through int) {
	b.t.Helper()
	testkit.Eventually(b.t, b.nodes[i].cfg.Name+" has joined", func() error {
		if _, msg, code := b.try(i, "cluster", "join", "--token", token, b.nodes[through].node.Door.Addr().String()); code != 0 {
			return fmt.Errorf("exit %d: %s", code, msg)
		}
		return nil
	})
}

// joinAgain discards the control state of node i and joins through another one. With JSON
// output the command does not wait until a node may fail, which needs more nodes than are
// back.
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
	b.dir, err = os.MkdirTemp(parent, "bed") // a socket's path is short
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

// add configures another node, which does not run yet.
func (b *bed) add(change ...func(*server.Config)) {
	i := len(b.nodes)
	cfg := server.Config{
		Name: fmt.Sprintf("n%d", i+1), DataDir: filepath.Join(b.dir, fmt.Sprintf("n%d", i+1)),
		Advertise: fmt.Sprintf("%s.%d", b.net, i+1), BlockDuration: 2 * time.Hour, QuorumTimeout: 5 * time.Second,
		MaxRequestBytes: 32 << 20, MaxDecodedBytes: 128 << 20, TenantHeader: "THANOS-TENANT",
		StoreTLS: server.StoreTLS{Mode: "off"}, Version: "test", Log: testLog(b.t, i), PreviousViewWait: 20 * time.Millisecond,
		Timing: timing.Timing{
			Heartbeat: 2 * time.Second, Election: 2 * time.Second, Lease: 1800 * time.Millisecond, // no leader is lost to a busy machine
			Report: 200 * time.Millisecond, Round: 200 * time.Millisecond, Stable: 500 * time.Millisecond, Pair: 500 * time.Millisecond,
			Hold: 2 * time.Second, Batch: 200 * time.Millisecond, Commit: 250 * time.Millisecond,
		},
	}
	any := cfg.Advertise + ":0"
	cfg.Write, cfg.HTTP, cfg.GRPC, cfg.Peer = any, any, any, any
	for _, f := range change {
		f(&cfg)
	}
	b.nodes = append(b.nodes, &running{cfg: cfg})
}

// grow starts another node, which joins through the second one.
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

// testLog shows a node's warnings where the test fails.
func testLog(t *testing.T, i int) *slog.Logger {
	level := slog.LevelWarn
	if testOptions["MUSTER_TEST_LOG"] != "" {
		level = slog.LevelDebug
	}
	return slog.New(slog.NewTextHandler(testWriter{t}, &slog.HandlerOptions{Level: level})).With("node", fmt.Sprintf("n%d", i+1))
}

type testWriter struct{ t *testing.T }

func (w testWriter) Write(b []byte) (int, error) {
	defer func() { _ = recover() }() // a straggler may log after the test
	w.t.Log(strings.TrimSpace(string(b)))
	return len(b), nil
}

func (b *bed) start(i int) {
	b.t.Helper()
	r := b.nodes[i]
	n, err := server.New(r.cfg)
	require.NoError(b.t, err)
	require.NoError(b.t, n.Open(context.Background()))
	a := n.Addresses() // it keeps them when it starts again
	r.cfg.Write, r.cfg.HTTP, r.cfg.GRPC, r.cfg.Peer = a.Write, a.HTTP, a.GRPC, a.Peer
	ctx, end := context.WithCancel(context.Background())
	r.node, r.end, r.done = n, end, make(chan error, 1)
	go func() { r.done <- n.Run(ctx) }()
}

// stop stops a node if it runs.
func (b *bed) stop(i int) {
	r := b.nodes[i]
	if r.node == nil {
		return
	}
	r.end()
	err := <-r.done
	if cerr := r.node.Close(); err == nil {
		err = cerr
	}
	r.node = nil
	if err != nil {
		b.t.Errorf("n%d: %v", i+1, err)
	}
}

// cli runs a command against node i that has to succeed. It is repeated while there is no
// leader, which also makes a status unhealthy: leaders change on a busy machine.
func (b *bed) cli(i int, args ...string) string {
	b.t.Helper()
	out, msg, code := b.try(i, args...)
	for deadline := time.Now().Add(testkit.Patience); (code == exitNoLeader || code == exitUnhealthy) && time.Now().Before(deadline); {
		<-time.After(50 * time.Millisecond)
		out, msg, code = b.try(i, args...)
	}
	require.Zero(b.t, code, "muster %s: %s", strings.Join(args, " "), msg)
	return out
}

// try runs a command and returns its output, its messages and its exit code.
func (b *bed) try(i int, args ...string) (out, msg string, code int) {
	var o, e bytes.Buffer
	ctx, cancel := context.WithTimeout(context.Background(), testkit.Patience)
	defer cancel()
	code = run(ctx, slices.Concat([]string{"muster"}, args, []string{"--data-dir", b.nodes[i].cfg.DataDir}), stdio{&o, &e})
	return o.String(), e.String(), code
}

// settle waits until every running node is ready and reports a healthy cluster in which
// no slot moves and all former epochs are closed.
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
			if !r.node.StateConfirmed.Load() { // until then the node ships no block
				return fmt.Errorf("no leader has confirmed the state of n%d", i+1)
			}
			out, msg, code := b.try(i, "cluster", "status", "-o", "json")
			if code != 0 {
				return fmt.Errorf("n%d: exit %d: %s%s", i+1, code, msg, out)
			}
			var st admin.Status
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

// checkVotes is an error while there are too few voters to lose one.
func checkVotes(st admin.Status) error {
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

// post sends a body to the write door of node i.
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

// verdict sends a body until the answer is not 503, and returns that answer.
func (b *bed) verdict(i int, tenant string, raw []byte, header ...string) (status int, text string) {
	b.t.Helper()
	testkit.Eventually(b.t, "a verdict of n"+strconv.Itoa(i+1), func() error {
		if status, text = b.post(i, tenant, raw, header...); status == http.StatusServiceUnavailable {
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

// query queries node i until the answer is complete. It returns values by series.
func (b *bed) query(i int, args ...string) (got map[string]float64) {
	b.t.Helper()
	testkit.Eventually(b.t, "a complete answer of n"+strconv.Itoa(i+1), func() (err error) {
		got, err = b.ask(i, args...)
		return err
	})
	return got
}

// noTenant expects that a node knows no such tenant, as soon as it answers.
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

// batch is one sample at the time t for each of n series.
func batch(name string, n int, t int64) []sample {
	out := make([]sample, n)
	for k := range out {
		out[k] = sample{labels.FromStrings("__name__", name, "instance", fmt.Sprintf("host-%04d", k), "job", "test"), t, float64(k)}
	}
	return out
}
