package history

import (
	"cmp"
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
	"github.com/muster-metrics/muster/proto/storepb"
)

const (
	pollInterval  = 10 * time.Second
	retryInterval = time.Second // between polls, and between connection attempts, while a gateway fails
	infoInterval  = 5 * time.Minute
	pollTimeout   = 10 * time.Second
	// stallTimeout is how long a gateway may respond to no read at all before it counts as stalled.
	stallTimeout = 10 * time.Second
	// stallMemory is how long a gateway that gets no reads stays stalled.
	stallMemory = 30 * time.Second
	// watchInterval is how often a running read checks whether to give up.
	watchInterval = time.Second
	// freeMessageBytes is the size up to which a message needs no reservation. It fits a series with ten
	// years of samples at an interval of 15s.
	freeMessageBytes = 64 << 20
)

var errPollTimeout = fmt.Errorf("no response for %s", pollTimeout)

// endpoint is one Store Gateway.
type endpoint struct {
	address string
	cfg     Config
	conn    *grpc.ClientConn
	store   storepb.StoreClient
	metrics *metrics

	connections atomic.Int64              // number of connection attempts
	served      atomic.Pointer[timeRange] // nil before the first response

	mu           sync.Mutex
	pollErr      error
	failingSince time.Time
	silentSince  time.Time // start of the first read since the gateway's last response; zero if there is none
	lastWait     time.Time // latest time at which a read was waiting for a response
}

func newEndpoint(address string, cfg Config, m *metrics) (*endpoint, error) {
	security := insecure.NewCredentials()
	if cfg.TLS != nil {
		security = credentials.NewTLS(cfg.TLS)
	}
	e, retry := &endpoint{address: address, cfg: cfg, metrics: m}, cfg.Timing.Interval(retryInterval)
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
		err := e.checkHealth(ctx)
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

// stalled reports whether reads have recently waited for stallTimeout without any response.
func (e *endpoint) stalled() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return !e.silentSince.IsZero() && e.lastWait.Sub(e.silentSince) >= min(stallTimeout, e.cfg.Timeout) && time.Since(e.lastWait) < stallMemory
}

// noteWaiting records that a read is waiting for a response.
func (e *endpoint) noteWaiting() {
	e.mu.Lock()
	defer e.mu.Unlock()
	now := time.Now()
	if e.silentSince.IsZero() || now.Sub(e.lastWait) >= stallMemory {
		e.silentSince = now
	}
	e.lastWait = now
}

// noteResponse records that the gateway has responded to a read.
func (e *endpoint) noteResponse() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.silentSince = time.Time{}
}

// call runs a read on the gateway, and cancels it if the gateway hangs.
func (e *endpoint) call(parent context.Context, method string, r read) error {
	start := time.Now()
	err := e.status().Err
	if !errors.Is(err, errNotGateway) {
		err = e.watched(parent, method != methodBlocks, r)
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
		return errors.New(s.Message())
	}
	return err
}

// watched runs a read while a goroutine watches for how long the gateway has sent nothing. A gateway
// whose bucket hangs still lists its blocks, so only a response with data ends a stall.
func (e *endpoint) watched(parent context.Context, readsData bool, r read) error {
	limit := e.cfg.Timeout
	if deadline, ok := parent.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/4*3) // leave time for a partial result
	}
	ctx, cancel := context.WithCancel(parent)
	var (
		start, bytes = time.Now(), e.metrics.bytes.WithLabelValues(e.address)
		lastMessage  atomic.Int64 // time since start
		watching     sync.WaitGroup
		hung         error
	)
	responded := func() {}
	if readsData {
		responded = e.noteResponse
		e.noteWaiting()
	}
	watching.Go(func() {
		defer cancel()
		hung = e.watch(ctx, limit, func() time.Duration { return time.Since(start) - time.Duration(lastMessage.Load()) })
	})
	err := r(ctx, func(n int) {
		lastMessage.Store(int64(time.Since(start)))
		bytes.Add(float64(n))
		responded()
	})
	if ctx.Err() == nil {
		responded()
	}
	cancel()
	watching.Wait()
	if err == nil || errors.As(err, new(abortError)) {
		return err
	}
	return cmp.Or(hung, err)
}

// watch returns nil when ctx is canceled, or an error when the read should give up. A gateway sends
// nothing until it has loaded a request's data, so a long silence is normal. The read therefore
// gives up before the limit only if the gateway does not respond to polls either, or if it has
// stalled and other queries need the read's place.
func (e *endpoint) watch(ctx context.Context, limit time.Duration, silence func() time.Duration) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(min(watchInterval, limit-silence())):
		}
		silent := silence()
		if silent < min(watchInterval, limit) {
			continue
		}
		e.noteWaiting()
		if silent >= limit || errors.Is(e.status().Err, errPollTimeout) || e.stalled() && e.cfg.Busy != nil && e.cfg.Busy() {
			return fmt.Errorf("no response for %s", silent.Round(100*time.Millisecond))
		}
	}
}
