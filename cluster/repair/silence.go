package repair

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"
)

// defaultRecvTimeout is how long to wait for a member's next stream message. A member's disk can
// hang while its connection stays open. The timeout is much longer than a large digest takes to
// compute.
const defaultRecvTimeout = 5 * time.Minute

var errRecvTimeout = errors.New("timed out waiting for a response")

// WithRecvTimeout returns a connection whose streams fail if the member sends nothing for five
// minutes.
func WithRecvTimeout(conn grpc.ClientConnInterface) grpc.ClientConnInterface {
	return timeoutConn{conn, defaultRecvTimeout}
}

// timeoutConn cancels any stream on which a member sends nothing for too long.
type timeoutConn struct {
	grpc.ClientConnInterface
	timeout time.Duration
}

// NewStream implements grpc.ClientConnInterface.
func (c timeoutConn) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	s, err := c.ClientConnInterface.NewStream(ctx, desc, method, opts...)
	if err != nil {
		cancel(nil)
		return nil, err
	}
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
