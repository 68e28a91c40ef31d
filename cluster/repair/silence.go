package repair

import (
	"cmp"
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// defaultRecvTimeout is how long to wait for a member's next stream message. A member's disk can
// hang while its connection stays open. A member that makes progress sends keepalives.
const defaultRecvTimeout = 5 * time.Minute

var errRecvTimeout = errors.New("timed out waiting for a response")

// WithRecvTimeout returns a connection whose streams fail if the member sends nothing for five
// minutes, or soon after isBlocked returns true. The caller must cancel each stream's context.
func WithRecvTimeout(conn grpc.ClientConnInterface, isBlocked func() bool) grpc.ClientConnInterface {
	return timeoutConn{conn, defaultRecvTimeout, isBlocked}
}

func (h *fetcher) withRecvTimeout(conn grpc.ClientConnInterface, node string) grpc.ClientConnInterface {
	isBlocked := func() bool { return fanout.Blocked(h.cfg.Health(), h.cfg.Node)[node] != nil }
	return timeoutConn{conn, cmp.Or(h.recvTimeout, defaultRecvTimeout), isBlocked}
}

// timeoutConn cancels any stream on which a member sends nothing for too long.
type timeoutConn struct {
	grpc.ClientConnInterface
	timeout   time.Duration
	isBlocked func() bool
}

// blockedCheckInterval is how often an open stream checks whether its member is blocked.
const blockedCheckInterval = 5 * time.Second

func (c timeoutConn) cancelIfBlocked(ctx context.Context, cancel context.CancelCauseFunc) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(blockedCheckInterval):
		}
		if c.isBlocked() {
			cancel(errRecvTimeout)
		}
	}
}

// NewStream implements grpc.ClientConnInterface.
func (c timeoutConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	s, err := c.ClientConnInterface.NewStream(ctx, desc, method, opts...)
	if err != nil {
		cancel(nil)
		return nil, err
	}
	go c.cancelIfBlocked(ctx, cancel)
	return timeoutStream{s, c.timeout, cancel}, nil
}

type timeoutStream struct {
	grpc.ClientStream
	timeout time.Duration
	cancel  context.CancelCauseFunc
}

// RecvMsg implements grpc.ClientStream.
func (s timeoutStream) RecvMsg(m any) error {
	defer time.AfterFunc(s.timeout, func() { s.cancel(errRecvTimeout) }).Stop()
	err := s.ClientStream.RecvMsg(m)
	if err != nil && errors.Is(context.Cause(s.Context()), errRecvTimeout) {
		return errRecvTimeout
	}
	return err
}

// keepaliveInterval is the time between two keepalives of a Digests stream.
const keepaliveInterval = defaultRecvTimeout / 10

// keepAlive sends keepalives while the running digest computation makes progress, which may be another request's
// that this request waits for. The caller must not use the stream until stop has returned.
func (s *Server) keepAlive(stream grpc.ServerStreamingServer[peerpb.TenantDigest]) (stop func()) {
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			before := s.steps.Load()
			select {
			case <-quit:
				return
			case <-time.After(keepaliveInterval):
			}
			if s.steps.Load() != before {
				_ = stream.Send(&peerpb.TenantDigest{Keepalive: true}) // an error recurs when the digest is sent
			}
		}
	}()
	return func() {
		close(quit)
		<-done
	}
}
