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

// Config sets the limits of a Sender. All fields are required except TotalBytes.
type Config struct {
	// Streams is the number of gRPC streams to each peer.
	Streams int
	// MaxBytes limits the size of the shares that are queued for or in flight to one peer.
	MaxBytes int64
	// TotalBytes limits the size of the shares of all peers together; 0 means no limit.
	TotalBytes int64
	// MaxAge is how long a peer may take to respond to a share before its stream is closed.
	MaxAge time.Duration
	// MinInterval lengthens the intervals between reconnections and between checks of MaxAge, for
	// simulations.
	MinInterval time.Duration
}

// Dialer opens connections to the other members.
type Dialer interface {
	// Dial returns the long-lived connection to a member. The dialer owns the connection and
	// reconnects it. The backoff should be short, about a quarter of a second, because a peer that
	// has come back misses shares until the next attempt. (ClientConn.ResetConnectBackoff does not
	// help: in grpc-go 1.85 it races with connections that are being established.)
	Dial(ctx context.Context, node string) (*grpc.ClientConn, error)
}

// ErrClosed means that this node is shutting down.
var ErrClosed = errors.New("this node is shutting down")

// Sender sends shares to the stores of the other members.
type Sender struct {
	cfg     Config
	dialer  Dialer
	life    context.Context // parent context of all streams
	streams sync.WaitGroup

	count atomic.Int64 // len(peers), readable without mu

	mu     sync.Mutex
	closed bool
	peers  map[ring.Store]*peer
}

// NewSender returns a Sender whose streams are closed when ctx is done.
func NewSender(ctx context.Context, cfg Config, dialer Dialer) *Sender {
	return &Sender{cfg: cfg, dialer: dialer, life: ctx, peers: map[ring.Store]*peer{}}
}

// Request is a share to send.
type Request struct {
	Store ring.Store
	Node  string        // name of the member that owns the store
	Share *peerpb.Share // the protobuf message without its encoded series
	// Frames holds the encoded series of the share. It points into Buffer, which the Sender
	// releases once it has compressed them, or after calling Done.
	Frames []byte
	Buffer *pool.Buffer
	// Packer compresses Frames during the call to Send. It may be nil.
	Packer *Packer
	// Done is called exactly once with the result, from any goroutine, and possibly after the write
	// has completed. If the share cannot be sent, Done is called before Send returns.
	Done func(Answer)
}

// Answer is a peer's response to a share, or the error that prevented a response.
type Answer struct {
	Result *peerpb.ShareResult
	Err    error
	share  *pendingShare
}

// Frames returns the encoded series of the share. They are valid until Request.Done returns.
func (a Answer) Frames() []byte { return a.share.unpacked() }

// Send queues a share for its store. The caller must call the returned function when it stops
// waiting for the response.
func (s *Sender) Send(r Request) (abandon func()) {
	p := s.peer(r.Store, r.Node)
	if p == nil {
		r.Done(Answer{Err: ErrClosed, share: &pendingShare{Request: r}})
		r.Buffer.Release()
		return func() {}
	}
	packer := r.Packer
	r.Packer = nil
	if packer == nil {
		packer = &Packer{}
		defer packer.Release()
	}
	share := &pendingShare{Request: r}
	if packed := packer.pack(r.Frames, r.Buffer); packed != nil {
		share.Frames, share.Buffer, share.packedFrom = packed.B, packed, len(r.Frames)
		r.Buffer.Release()
	}
	// A tenant always uses the same stream. Its shares arrive in the order in which they were sent,
	// so the samples of a series are rarely out of order.
	st := p.streams[ring.TenantHash(r.Share.Tenant)%uint64(len(p.streams))]
	st.submit(share)
	return func() { st.abandon(share) }
}

// peer returns the peer for a store, and connects to it on first use. It returns nil after Close.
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

// Close closes all streams and waits for their goroutines. Queued shares fail.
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

// minPeerBytes is the minimum byte limit of each peer, however many peers share TotalBytes.
const minPeerBytes = 1 << 20

// peerLimit returns the current limit on the bytes queued for or in flight to each peer.
func (s *Sender) peerLimit() int64 {
	if s.cfg.TotalBytes <= 0 {
		return s.cfg.MaxBytes
	}
	return min(s.cfg.MaxBytes, max(s.cfg.TotalBytes/max(s.count.Load(), 1), minPeerBytes))
}
