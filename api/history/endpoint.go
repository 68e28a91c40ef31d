package history

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	health "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cluster/redact"
	"github.com/muster-metrics/muster/proto/storepb"
)

const (
	pollInterval  = 10 * time.Second
	retryInterval = time.Second // between polls, and between connection attempts, while a gateway fails
	infoInterval  = 5 * time.Minute
	pollTimeout   = 10 * time.Second
	// freeMessageBytes is the size up to which a message needs no reservation. It fits a series with ten
	// years of samples at an interval of 15s.
	freeMessageBytes = 64 << 20
)

var errPollTimeout = fmt.Errorf("no response for %s", pollTimeout)

// endpoint is one Store Gateway.
type endpoint struct {
	watchdog
	address string
	conn    *grpc.ClientConn
	store   storepb.StoreClient
	metrics *metrics

	connections atomic.Int64              // number of connection attempts
	served      atomic.Pointer[timeRange] // nil before the first response

	mu           sync.Mutex
	pollErr      error
	failingSince time.Time
}

func newEndpoint(address string, cfg Config, m *metrics) (*endpoint, error) {
	security := insecure.NewCredentials()
	if cfg.TLS != nil {
		security = credentials.NewTLS(cfg.TLS)
	}
	e, retry := &endpoint{address: address, watchdog: watchdog{cfg: cfg}, metrics: m}, cfg.Timing.Interval(retryInterval)
	e.isDown = func() bool { return errors.Is(e.status().Err, errPollTimeout) }
	conn, err := grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(security), grpc.WithNoProxy(),
		grpc.WithContextDialer(func(ctx context.Context, to string) (net.Conn, error) {
			e.connections.Add(1)
			return network.Dial(ctx, "tcp", to)
		}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{BaseDelay: retry / 10, Multiplier: 2, Jitter: 0.2, MaxDelay: retry}, MinConnectTimeout: pollTimeout,
		}),
		// gRPC servers refuse more frequent pings. The timeout also applies to unacknowledged TCP
		// segments, so the polls detect a machine that has vanished.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 6 * time.Minute, Timeout: 2 * pollTimeout}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(freeMessageBytes), grpc.ForceCodecV2(codec{encoding.GetCodecV2(protocodec.Name)})),
	)
	if err != nil {
		return nil, err
	}
	m.add(address)
	e.conn, e.store = conn, storepb.NewStoreClient(conn)
	return e, nil
}

// codec wraps the protobuf codec to decode messages with their generated code, which is faster.
type codec struct{ encoding.CodecV2 }

func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	m, ok := v.(interface{ UnmarshalVT([]byte) error })
	if !ok {
		return c.CodecV2.Unmarshal(data, v)
	}
	buf := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buf.Free()
	return m.UnmarshalVT(buf.ReadOnlyData())
}

// poll checks the gateway's health periodically until ctx is canceled.
func (e *endpoint) poll(ctx context.Context) {
	for {
		err := redact.Error(e.checkHealth(ctx))
		if ctx.Err() != nil {
			return
		}
		e.recordPoll(err)
		wait := pollInterval
		if err != nil {
			wait = retryInterval
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(e.cfg.Timing.Interval(wait)):
		}
	}
}

// checkHealth calls gRPC's health service. It calls the Info service only to identify a new connection's
// peer, and every infoInterval for nodes without a catalogue.
func (e *endpoint) checkHealth(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	resp, err := health.NewHealthClient(e.conn).Check(ctx, &health.HealthCheckRequest{})
	switch r := e.served.Load(); {
	case err != nil && status.Code(err) != codes.Unimplemented:
	case resp.GetStatus() == health.HealthCheckResponse_NOT_SERVING:
		return errNotLoaded
	case r == nil || r.connection != e.connections.Load() || e.cfg.Catalogue == nil && time.Since(r.at) >= infoInterval:
		_, err = e.fetchRange(ctx)
	default:
		return nil
	}
	if s, ok := status.FromError(err); s.Code() == codes.DeadlineExceeded {
		return errPollTimeout
	} else if ok && err != nil {
		return errors.New(s.Message())
	}
	return err
}

func (e *endpoint) recordPoll(err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case err != nil && e.pollErr == nil:
		e.failingSince = time.Now()
		e.cfg.Log.Warn("Store Gateway is unavailable", "address", e.address, "err", err)
	case err == nil && e.pollErr != nil:
		e.cfg.Log.Info("Store Gateway is available again", "address", e.address)
	}
	up := 0.0
	e.pollErr = err
	if err == nil {
		up = 1
	}
	e.metrics.up.WithLabelValues(e.address).Set(up)
}

func (e *endpoint) status() Status {
	e.mu.Lock()
	defer e.mu.Unlock()
	return Status{Address: e.address, Err: e.pollErr, Since: e.failingSince}
}

// suspect reports whether the gateway's latest poll failed or its reads have stalled.
func (e *endpoint) suspect() bool { return e.status().Err != nil || e.stalled() }

// call runs a read on the gateway, and cancels it if the gateway hangs.
func (e *endpoint) call(parent context.Context, method string, r read) error {
	start := time.Now()
	err := e.status().Err
	if !errors.Is(err, errNotGateway) {
		bytes := e.metrics.bytes.WithLabelValues(e.address)
		err = e.watched(parent, method != methodBlocks, func(ctx context.Context, received func(int)) error {
			return r(ctx, func(n int) {
				bytes.Add(float64(n))
				received(n)
			})
		})
	}
	result := resultSuccess
	switch {
	case err == nil:
	case parent.Err() != nil || errors.As(err, new(abortError)):
		result = resultCanceled
	default:
		result = resultError
	}
	e.metrics.requests.WithLabelValues(e.address, method, result).Inc()
	e.metrics.seconds.WithLabelValues(method).Observe(time.Since(start).Seconds())
	if s, ok := status.FromError(err); ok && result == resultError {
		err = errors.New(s.Message())
	}
	return redact.Error(err) // a gateway passes on the errors of its bucket
}
