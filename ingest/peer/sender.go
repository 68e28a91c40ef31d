package peer

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

// Config bounds what a Sender keeps for its peers. All fields are required except
// TotalBytes.
type Config struct {
	// Streams is the number of gRPC streams to each peer.
	Streams int
	// MaxBytes bounds the shares that are queued or sent to one peer.
	MaxBytes int64
	// TotalBytes bounds the shares of all peers together; 0 means no bound.
	TotalBytes int64
	// MaxAge is how long a peer may leave a share unanswered. Then its connection is closed.
	MaxAge time.Duration
	// MinInterval lengthens the intervals of reconnections and of the check of MaxAge, in simulations.
	MinInterval time.Duration
}

// Dialer opens connections to the other members.
type Dialer interface {
	// Dial returns the long-lived connection to a member. The dialer owns it and reconnects it.
	// The pause between two attempts to connect should be short, a quarter of a second or so:
	// a peer that returns is missed until then. (ClientConn.ResetConnectBackoff does not help:
	// in grpc-go 1.85 it races with connections that are being made.)
	Dial(ctx context.Context, node string) (*grpc.ClientConn, error)
}

// ErrClosed means that this node is shutting down.
var ErrClosed = errors.New("this node is shutting down")

// Sender sends shares to the stores of the other members.
type Sender struct {
	cfg     Config
	dialer  Dialer
	life    context.Context // of all streams
	streams sync.WaitGroup

	count atomic.Int64 // len(peers)

	mu     sync.Mutex
	closed bool
	peers  map[ring.Store]*peer
}

// NewSender returns a Sender whose streams end with ctx.
func NewSender(ctx context.Context, cfg Config, dialer Dialer) *Sender {
	return &Sender{cfg: cfg, dialer: dialer, life: ctx, peers: map[ring.Store]*peer{}}
}

// Request is a share to send.
type Request struct {
	Store ring.Store
	Node  string        // the member that has the store
	Share *peerpb.Share // without frames
	// Frames are the frames of the share. They lie in Buffer; the Sender releases it after Done.
	Frames []byte
	Buffer *pool.Buffer
	// Done receives the answer, once and from any goroutine, also after the write was answered.
	// It is called before Send returns if the share cannot be sent.
	Done func(Answer)
}

// Answer is what a peer said about a share, or why there is no answer.
type Answer struct {
	Result *peerpb.ShareResult
	Err    error
}

// Send queues a share for its store. The caller calls abandon when it no longer waits for the
// answer.
func (s *Sender) Send(r Request) (abandon func()) {
	p := s.peer(r.Store, r.Node)
	if p == nil {
		r.Done(Answer{Err: ErrClosed})
		r.Buffer.Release()
		return func() {}
	}
	share := &pendingShare{Request: r}
	// A tenant always uses the same stream. Its shares arrive in the order in which they were
	// sent, so the samples of a series are seldom out of order.
	st := p.streams[ring.TenantHash(r.Share.Tenant)%uint64(len(p.streams))]
	st.submit(share)
	return func() { st.abandon(share) }
}

// peer returns the peer that has a store, and connects to it on first use; nil after Close.
func (s *Sender) peer(store ring.Store, node string) *peer {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.peers[store]; p != nil || s.closed {
		return p
	}
	ctx, stop := context.WithCancel(s.life)
	p := &peer{node: node, stop: stop, tenantBytes: map[string]int64{}}
	for range s.cfg.Streams {
		st := newStream(p, s)
		p.streams = append(p.streams, st)
		s.streams.Go(func() { st.run(ctx) })
	}
	s.peers[store] = p
	s.count.Store(int64(len(s.peers)))
	return p
}

// Forget closes the streams to stores that are no longer known.
func (s *Sender) Forget(known func(ring.Store) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for store, p := range s.peers {
		if !known(store) {
			p.stop()
			delete(s.peers, store)
		}
	}
	s.count.Store(int64(len(s.peers)))
}

// Close closes all streams and waits for them. What is queued is dropped.
func (s *Sender) Close() {
	s.mu.Lock()
	s.closed = true
	for _, p := range s.peers {
		p.stop()
	}
	s.peers = nil
	s.mu.Unlock()
	s.streams.Wait()
}

// minPeerBytes is what each peer may have queued, however many peers share TotalBytes.
const minPeerBytes = 1 << 20

// peerLimit is how many bytes may be queued or sent to each peer now.
func (s *Sender) peerLimit() int64 {
	if s.cfg.TotalBytes <= 0 {
		return s.cfg.MaxBytes
	}
	return min(s.cfg.MaxBytes, max(s.cfg.TotalBytes/max(s.count.Load(), 1), minPeerBytes))
}
