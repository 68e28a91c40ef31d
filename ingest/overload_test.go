package ingest

import (
	"bytes"
	"context"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// postAs is like post, but writes as the given tenant.
func (n *node) postAs(tenant string, req *prompb.WriteRequest) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodPost, "/api/v1/receive", bytes.NewReader(encode(n.t, req)))
	r.Header.Set("Content-Encoding", "snappy")
	w := httptest.NewRecorder()
	n.ing.ServeWrite(w, r, tenant)
	return w
}

// shared gives all nodes a view of the cluster in which the given tenants are all assigned
// to ring 1.
func (b *bed) shared(rf, quorum int, tenants ...string) {
	all := map[string]view.Tenant{}
	for _, id := range tenants {
		all[id] = view.Tenant{Incarnation: 1, Ring: 1, Routed: 1, FutureWindow: 10 * time.Minute}
	}
	for _, n := range b.nodes {
		n.ing.SetView(b.view(n, 10, writetest.Table(b.t, 64, len(b.nodes), rf, quorum, 5), all))
	}
}

// TestTenantCannotUseAllCapacity checks that one tenant's requests block once they have used that
// tenant's part of the capacity, while another tenant's requests are admitted immediately.
func TestTenantCannotUseAllCapacity(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		const requests = 40
		b := newBed(t, 1, func(c *Config) {
			c.MaxDecodedBytes, c.InflightBytes, c.AdmissionWait, c.QuorumTimeout = 64<<10, 64<<10, time.Minute, time.Minute
		})
		b.shared(1, 1, "storm", "calm")
		n := b.nodes[0]
		end, entered := make(chan struct{}), make(chan struct{}, requests)
		n.storage.set(func(s *promStorage) {
			s.gate = func(tenant string) error {
				if tenant == "storm" {
					entered <- struct{}{}
					<-end
				}
				return nil
			}
		})
		at := now()
		var storm sync.WaitGroup
		var stored atomic.Int64
		for i := range requests {
			storm.Go(func() {
				if n.postAs("storm", writetest.Samples(40, at+int64(i), 1)).Code == http.StatusNoContent {
					stored.Add(1)
				}
			})
		}
		<-entered
		testkit.Until(t, "the storm waits", func() bool { _, waiting := n.ing.admission.Decoded.Usage(); return waiting > 10 })
		inside, _ := n.ing.admission.Decoded.Usage()
		if inside == 0 || inside > 40<<10 { // one tenant may use half of the memory capacity plus at most one request
			t.Errorf("one tenant has %d of %d bytes inside", inside, 64<<10)
		}
		for i := range int64(20) {
			if w := n.postAs("calm", writetest.Samples(40, at+i, 1)); w.Code != http.StatusNoContent {
				t.Fatalf("in another's storm: %d %s", w.Code, w.Body)
			}
		}
		if got := stored.Load(); got != 0 {
			t.Errorf("%d of a storage that hangs", got)
		}
		close(end)
		storm.Wait()
		if got := stored.Load(); got != requests {
			t.Errorf("%d of %d requests stored after it", got, requests)
		}
	})
}

// TestOverloadedPeerRefusesShares checks that the memory for shares from other members is limited
// too, and that refused shares are recorded as missed.
func TestOverloadedPeerRefusesShares(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		busy := b.nodes[2].ing.admission
		held, err := busy.Shares.Reserve(t.Context(), "other", math.MaxInt64)
		if err != nil {
			t.Fatal(err)
		}
		b.nodes[0].mustPost(writetest.Samples(10, now(), 1), http.StatusNoContent)
		testkit.Until(t, "it refuses", func() bool { return busy.Shares.Refused() > 0 })
		if got := b.nodes[2].storage.count(tenantID); got != 0 {
			t.Errorf("%d samples stored", got)
		}
		held.Release()
		synctest.Wait()
		if got := b.nodes[0].ing.cfg.Missed.Stores(); got[3] != 1 {
			t.Errorf("missed minutes: %v, want one of store 3", got)
		}
	})
}

// pipes is a listener with in-memory connections that support deadlines.
type pipes chan net.Conn

func (p pipes) Accept() (net.Conn, error) {
	if c, open := <-p; open {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (p pipes) Close() error   { close(p); return nil }
func (p pipes) Addr() net.Addr { return &net.TCPAddr{} }

func (p pipes) dial() net.Conn {
	client, server := net.Pipe()
	p <- server
	return client
}

// dripping sends a request whose body arrives too slowly and never completes, and returns the
// status of the response.
func dripping(t *testing.T, l pipes, path string) (status string) {
	t.Helper()
	c := l.dial()
	defer c.Close()
	if _, err := io.WriteString(c, "POST "+path+" HTTP/1.1\r\nHost: n1\r\nContent-Type: application/x-protobuf\r\nContent-Length: 1000\r\n\r\n0123456789"); err != nil {
		t.Fatal(err)
	}
	b, _ := io.ReadAll(c)
	line, _, _ := strings.Cut(string(b), "\r\n")
	return line
}

func TestSlowBodyTimesOut(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, func(c *Config) { c.BodyTimeout = 50 * time.Millisecond }, nil)
		l := make(pipes)
		s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/otlp" {
				n.ing.ServeOTLP(w, r, tenantID)
				return
			}
			n.ing.ServeWrite(w, r, tenantID)
		})}
		go func() { _ = s.Serve(l) }()
		defer s.Close()
		for _, path := range []string{"/", "/otlp"} {
			if got := dripping(t, l, path); !strings.Contains(got, "503") {
				t.Errorf("%s answered %q", path, got)
			}
		}
		if inside, _ := n.ing.admission.Incoming.Usage(); inside != 0 {
			t.Errorf("%d bytes are held", inside)
		}
		// The timeout applies to reading the body, not to producing the response.
		hung := make(chan struct{})
		n.storage.set(func(s *promStorage) { s.gate = func(string) error { <-hung; return nil } })
		time.AfterFunc(200*time.Millisecond, func() { close(hung) })
		client := &http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return l.dial(), nil }}}
		defer client.CloseIdleConnections()
		req, _ := http.NewRequest(http.MethodPost, "http://n1", bytes.NewReader(encode(t, writetest.Samples(10, now(), 1))))
		req.Header.Set("Content-Encoding", "snappy")
		resp, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusNoContent {
			t.Errorf("answered %s", resp.Status)
		}
	})
}

// TestBodyOfUnknownLengthIsAdmittedInSteps checks that a chunked body reserves memory as it
// arrives, rather than the maximum body size up front.
func TestBodyOfUnknownLengthIsAdmittedInSteps(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, func(c *Config) { c.InflightBytes, c.MaxRequestBytes, c.MaxDecodedBytes = 16<<20, 8<<20, 8<<20 }, nil)
		a := n.ing.admission
		var most int64
		chunked := func(size int) *httptest.ResponseRecorder {
			raw := bytes.NewReader(make([]byte, size))
			return n.postRaw(nil, func(r *http.Request) {
				r.ContentLength = -1
				r.Body = readerFunc{func(p []byte) (int, error) {
					inside, _ := a.Incoming.Usage()
					most = max(most, inside)
					return raw.Read(p)
				}, func() error { return nil }}
			})
		}
		chunked(10)
		if most != 1<<20 {
			t.Errorf("ten bytes are admitted as %d", most)
		}
		chunked(3<<20 + 10)
		if most != 4<<20 {
			t.Errorf("three megabytes and a little are admitted as %d", most)
		}
		if w := chunked(8<<20 + 1); w.Code != http.StatusRequestEntityTooLarge {
			t.Errorf("too long: %d %s", w.Code, w.Body)
		}
		held, err := a.Incoming.Reserve(t.Context(), "other", 4<<20)
		if err != nil {
			t.Fatal(err)
		}
		if w := chunked(6 << 20); w.Code != http.StatusServiceUnavailable || !strings.Contains(w.Body.String(), "overloaded") {
			t.Errorf("no room: %d %s", w.Code, w.Body)
		}
		held.Release()
		if inside, _ := a.Incoming.Usage(); inside != 0 {
			t.Errorf("%d bytes are held", inside)
		}
	})
}
