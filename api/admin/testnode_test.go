package admin

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestMain(m *testing.M) {
	// Raft can leave a future unresolved during shutdown, which leaks the goroutine that waits for
	// it.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/muster-metrics/muster/cluster/consensus.answerOf"))
}

// leaderTimeout is how long test requests are retried while there is no leader.
const leaderTimeout = 20 * time.Second

// fast holds the shortened intervals and timeouts of test clusters.
var fast = timing.Timing{
	Heartbeat: time.Second, Election: 2 * time.Second, Lease: time.Second,
	Report: 50 * time.Millisecond, Round: 50 * time.Millisecond, Fresh: 3 * time.Second, Stable: 200 * time.Millisecond, Pair: 200 * time.Millisecond,
}

// testNode is a real node with its admin API on a unix socket.
type testNode struct {
	t      *testing.T
	name   string
	node   *cluster.Node
	door   *door.Door
	socket *http.Client
	close  func()
	api    atomic.Pointer[http.Handler] // handler served on the socket; tests can replace it
}

// swap replaces the handler behind the socket and returns the previous handler.
func (b *testNode) swap(api http.Handler) http.Handler { return *b.api.Swap(&api) }

func startNode(t *testing.T, name string) *testNode {
	t.Helper()
	b := &testNode{t: t, name: name}
	var node atomic.Pointer[cluster.Node]
	b.door = door.New(door.Config{Addresses: func(other string) (string, bool) {
		if n := node.Load(); n != nil {
			return n.AddressOf(other)
		}
		return "", false
	}})
	ok(t, b.door.Listen(testkit.Host(t, 1)+":0"))
	cfg := cluster.Config{
		Dir: t.TempDir(), Name: name, Zone: "z", Advertise: func() string { return b.door.Addr().String() },
		Door: b.door, Version: "1.2.3", Timing: fast, Ballast: 1 << 20,
	}
	_, err := rand.Read(cfg.StoreID[:])
	ok(t, err)
	b.node, err = cluster.New(cfg)
	ok(t, err)
	node.Store(b.node)
	members := grpc.NewServer(b.door.ServerOptions()...)
	b.node.RegisterControl(members)
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = members.Serve(b.door.Listener(door.ProtocolGRPC)) // Serve returns when the door's listener is closed
	}()
	ok(t, b.node.Open(t.Context()))
	stop := b.serveSocket()
	b.close = func() {
		stop()
		if err := b.node.Close(); err != nil {
			t.Error(err)
		}
		members.Stop()
		b.door.Close()
		<-served
	}
	t.Cleanup(func() { b.stop() })
	return b
}

// stop stops the node; it may be called twice.
func (b *testNode) stop() {
	if b.close != nil {
		b.close()
		b.close = nil
	}
}

func (b *testNode) handler() http.Handler {
	api := New(b.node, Config{Name: b.name, ReadTimeout: 2 * time.Second, ChangeTimeout: 4 * time.Second})
	b.api.CompareAndSwap(nil, &api)
	mux := http.NewServeMux()
	mux.HandleFunc("/api/v1/", func(w http.ResponseWriter, r *http.Request) { (*b.api.Load()).ServeHTTP(w, r) })
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "up 1\n") })
	return Authorize(b.node, nil, time.Now, writeAddress, RejectUncleanPaths(mux))
}

func writeAddress() string { return "n1:19291" }

func (b *testNode) serveSocket() (stop func()) {
	b.t.Helper()
	dir := b.t.TempDir()
	if w := testkit.WorldOf(b.t); w != nil {
		dir = w.Dir
	}
	path := filepath.Join(dir, b.name)
	l, err := network.Listen(b.t.Context(), "unix", path)
	ok(b.t, err)
	srv := &http.Server{Handler: b.handler(), ReadHeaderTimeout: time.Second}
	done := make(chan struct{})
	go func() { defer close(done); _ = srv.Serve(l) }()
	tr := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return network.Dial(ctx, "unix", path)
	}}
	b.socket = &http.Client{Transport: tr}
	return func() {
		tr.CloseIdleConnections()
		_ = srv.Close()
		<-done
	}
}

// newCluster starts a single-node cluster.
func newCluster(t *testing.T) *testNode {
	t.Helper()
	b := startNode(t, "n1")
	b.call("POST", "/cluster/init", `{"name":"test","replication_factor":1,"slots":64}`, 200)
	return b
}

// reply is an HTTP response from the admin API.
type reply struct {
	t      *testing.T
	code   int
	header http.Header
	text   string
	whole  string // response body including surrounding whitespace
}

// as decodes the JSON response body into v.
func (r reply) as(v any) {
	r.t.Helper()
	if err := json.Unmarshal([]byte(r.text), v); err != nil {
		r.t.Fatalf("answer %q: %v", r.text, err)
	}
}

// keys returns the field names of the response's JSON object.
func (r reply) keys() []string {
	r.t.Helper()
	var m map[string]any
	r.as(&m)
	var keys []string
	for k := range m {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}

// call sends a request over the socket and checks the status code. The header arguments are name
// and value pairs. The request is retried while there is no leader.
func (b *testNode) call(method, path, body string, want int, header ...string) reply {
	b.t.Helper()
	try := func() reply { return ask(b.t, b.socket, "http://muster/api/v1"+path, method, body, header...) }
	r := try()
	for deadline := time.Now().Add(leaderTimeout); want != 503 && r.code == 503 && strings.Contains(r.text, `"no leader`) && time.Now().Before(deadline); {
		<-time.After(50 * time.Millisecond)
		r = try()
	}
	if r.code != want {
		b.t.Fatalf("%s %s %s: status %d, want %d: %s", method, path, body, r.code, want, r.text)
	}
	return r
}

func ask(t *testing.T, client *http.Client, url, method, body string, header ...string) reply {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	ok(t, err)
	for i := 0; i < len(header); i += 2 {
		req.Header.Add(header[i], header[i+1])
	}
	resp, err := client.Do(req)
	ok(t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	ok(t, err)
	return reply{t, resp.StatusCode, resp.Header, string(bytes.TrimSpace(text)), string(text)}
}

// https serves the operator door with TLS and returns its address and a client.
func (b *testNode) https() (string, *http.Client) {
	b.t.Helper()
	srv := testkit.NewTLSServer(b.t, b.handler())
	return srv.URL, srv.Client()
}

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
