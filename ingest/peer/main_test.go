package peer

import (
	"context"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// TestMain makes tests fail if they read released memory or leak a goroutine.
func TestMain(m *testing.M) {
	pool.PoisonReleased.Store(true)
	goleak.VerifyTestMain(m)
}

// framesOf returns n encoded series with one sample each.
func framesOf(t testing.TB, n int) []byte {
	t.Helper()
	return writetest.Batch(t, writetest.Samples(n, 1_700_000_000_000, 1)).Frames
}

// bufferOf returns a buffer with a copy of the bytes.
func bufferOf(frames []byte) *pool.Buffer {
	buf := pool.Get(len(frames))
	buf.B = append(buf.B, frames...)
	return buf
}

// pair is a test fixture of a Sender and the member that it sends to.
type pair struct {
	*writetest.Server
	t      testing.TB
	sender *Sender
	store  func(*Received) *peerpb.ShareResult // handles shares on the member; nil reports everything as stored
	conn   *grpc.ClientConn
}

func newPair(t testing.TB, change func(*Config)) *pair {
	t.Helper()
	p := &pair{t: t}
	p.Server = writetest.NewServer(t, func(s *grpc.Server) { Register(s, nil, p.receive) })
	conn, err := p.Connect()
	if err != nil {
		t.Fatal(err)
	}
	p.conn = conn
	cfg := Config{Streams: 1, MaxBytes: 64 << 20, MaxAge: time.Minute}
	if change != nil {
		change(&cfg)
	}
	p.sender = NewSender(context.Background(), cfg, p)
	t.Cleanup(func() {
		p.sender.Close()
		_ = p.conn.Close()
		p.Kill()
	})
	return p
}

// Dial implements Dialer for the pair's Sender.
func (p *pair) Dial(context.Context, string) (*grpc.ClientConn, error) { return p.conn, nil }

// receive handles a share on the receiving member.
func (p *pair) receive(_ context.Context, in *Received) *peerpb.ShareResult {
	defer in.Release()
	if _, err := in.Size(); err != nil {
		return &peerpb.ShareResult{Id: in.Id, Status: peerpb.Status_UNAVAILABLE, Detail: err.Error()}
	}
	if err := in.Unpack(); err != nil {
		return &peerpb.ShareResult{Id: in.Id, Status: peerpb.Status_UNAVAILABLE, Detail: err.Error()}
	}
	if p.store != nil {
		return p.store(in)
	}
	return &peerpb.ShareResult{Id: in.Id}
}

// send sends a share of n series, and passes the result to done.
func (p *pair) send(tenant string, n int, done func(Answer)) (abandon func()) {
	buf := bufferOf(framesOf(p.t, n))
	return p.sender.Send(Request{
		Store: 2, Node: "n2", Share: &peerpb.Share{Tenant: tenant, Series: uint32(n), Samples: uint32(n)}, Frames: buf.B, Buffer: buf, Done: done,
	})
}

// ask sends a share and waits for the result.
func (p *pair) ask(tenant string, n int) Answer {
	done := make(chan Answer, 1)
	p.send(tenant, n, func(a Answer) { done <- a })
	return <-done
}

// stored reports whether a peer has stored the whole share.
func (a Answer) stored() bool {
	return a.Err == nil && a.Result.Status == peerpb.Status_DONE && len(a.Result.Outcomes) == 0
}

// load returns the number of bytes that count against the peer's limit.
func (p *peer) load() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.bytes
}
