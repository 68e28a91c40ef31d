package peer

import (
	"context"
	"errors"
	"io"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// maxConcurrentShares is the number of shares of one stream that are stored concurrently. It limits
// goroutines; the sending node limits the bytes.
const maxConcurrentShares = 256

type server struct {
	peerpb.UnimplementedReplicationServer
	closing <-chan struct{}
	store   func(context.Context, *Received) *peerpb.ShareResult
}

// Register registers the replication service, which passes shares from other members to the store
// callback until the closing channel is closed. The callback is called concurrently, even after the
// sending node has disconnected, and must release the share. The caller must ensure that only
// members can reach the service.
func Register(r grpc.ServiceRegistrar, closing <-chan struct{}, store func(context.Context, *Received) *peerpb.ShareResult) {
	peerpb.RegisterReplicationServer(r, &server{closing: closing, store: store})
}

// Shares stores the shares of one stream and responds to each as it completes, in any order. Shares
// that have already arrived are still stored when the stream ends.
func (s *server) Shares(stream grpc.BidiStreamingServer[peerpb.Share, peerpb.ShareResult]) error {
	// The sending node waits for the header. It proves that the server is up, and lets gRPC free
	// the messages that it buffered for a retry.
	header := metadata.Pairs("muster-reads", "packed") // remnant for 0.9.0, which otherwise sends uncompressed shares
	if err := stream.SendHeader(header); err != nil {
		return err
	}
	slots := make(chan struct{}, maxConcurrentShares)
	var sending sync.Mutex
	work := pool.NewWorkers()
	defer work.Close()
	for {
		in := &Received{}
		if err := stream.RecvMsg(in); err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
		select {
		case slots <- struct{}{}:
		case <-s.closing:
			in.Release()
			return status.Error(codes.Unavailable, ErrClosed.Error())
		}
		work.Go(func() {
			defer func() { <-slots }()
			res := s.store(stream.Context(), in)
			sending.Lock()
			defer sending.Unlock()
			_ = stream.SendMsg(res) // the error is ignored because a broken stream needs no response
		})
	}
}
