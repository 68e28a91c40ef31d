package server

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	_ "google.golang.org/grpc/encoding/gzip" // for the answers to collectors that compress
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/muster-metrics/muster/api/store"
	"github.com/muster-metrics/muster/ingest"
)

// maxExports bounds the requests of one connection that are served at a time.
const maxExports = 64

// newOTLP serves OTLP over gRPC. Each call becomes a request to the write door, which
// authenticates its tenant and answers it.
func (d *doors) newOTLP(admit tap.ServerInHandle, creds credentials.TransportCredentials) *grpc.Server {
	opts := []grpc.ServerOption{
		grpc.ForceServerCodecV2(rawCodec{}), grpc.InTapHandle(func(ctx context.Context, info *tap.Info) (context.Context, error) {
			ctx, err := admit(ctx, info)
			if err != nil { // for want of memory
				closeConnection(ctx)
			}
			return ctx, err
		}),
		grpc.MaxRecvMsgSize(int(d.cfg.MaxDecodedBytes)), grpc.MaxConcurrentStreams(maxExports), grpc.ConnectionTimeout(firstByteTimeout),
		grpc.RPCDecompressor(gzipForDoor{}), //nolint:staticcheck // only this one can leave a message compressed
	}
	if creds != nil {
		opts = append(opts, grpc.Creds(creds))
	}
	s := grpc.NewServer(opts...)
	s.RegisterService(&grpc.ServiceDesc{
		ServiceName: "opentelemetry.proto.collector.metrics.v1.MetricsService", HandlerType: (*http.Handler)(nil),
		Methods: []grpc.MethodDesc{{MethodName: "Export", Handler: export}},
	}, d.write.Handler)
	return s
}

func export(door any, ctx context.Context, read func(any) error, _ grpc.UnaryServerInterceptor) (answer any, err error) { //nolint:revive // gRPC's order
	defer func() {
		if p := recover(); p != nil {
			answer, err = nil, store.PanicError(ctx, p)
		}
	}()
	defer beginCall(ctx)()
	var in rawMessage
	if err := read(&in); err != nil {
		return nil, err
	}
	compressed := bytes.HasPrefix(in, gzipMagic) // no message begins so
	asked := ctx
	if !compressed {
		asked = ingest.WithDecodedBody(ctx)
	}
	r, err := http.NewRequestWithContext(asked, http.MethodPost, "/api/v1/otlp/v1/metrics", bytes.NewReader(in))
	if err != nil {
		return nil, err
	}
	sent, _ := metadata.FromIncomingContext(ctx)
	for name, values := range sent {
		if !strings.HasPrefix(name, ":") && !strings.HasPrefix(name, "grpc-") {
			r.Header[http.CanonicalHeaderKey(name)] = values
		}
	}
	r.Header.Set("Content-Type", "application/x-protobuf")
	r.Header.Del("Content-Encoding")
	if compressed {
		r.Header.Set("Content-Encoding", "gzip")
	}
	if from, ok := peer.FromContext(ctx); ok {
		r.RemoteAddr = from.Addr.String()
		if info, ok := from.AuthInfo.(credentials.TLSInfo); ok {
			r.TLS = &info.State
		}
	}
	out := bufferedAnswer{header: http.Header{}}
	door.(http.Handler).ServeHTTP(&out, r)
	if out.header.Get("Connection") == "close" {
		closeConnection(ctx)
	}
	if out.status == http.StatusOK {
		return (*rawMessage)(&out.body), nil
	}
	var why rpcstatus.Status
	if err := proto.Unmarshal(out.body, &why); err != nil || why.GetCode() == 0 {
		return nil, status.Errorf(codes.Unavailable, "%d %s", out.status, http.StatusText(out.status))
	}
	return nil, withRetryInfo(status.FromProto(&why), out.header.Get("Retry-After")).Err()
}

// withRetryInfo adds when to send again, in seconds, where exporters over gRPC look for it.
func withRetryInfo(s *status.Status, after string) *status.Status {
	seconds, err := strconv.Atoi(after)
	if err != nil {
		return s
	}
	if told, err := s.WithDetails(&errdetails.RetryInfo{RetryDelay: durationpb.New(time.Duration(seconds) * time.Second)}); err == nil {
		return told
	}
	return s
}

// gzipForDoor leaves messages compressed. The write door decompresses them after it has reserved the
// memory.
type gzipForDoor struct{}

var gzipMagic = []byte{0x1f, 0x8b}

func (gzipForDoor) Type() string { return "gzip" }

func (gzipForDoor) Do(r io.Reader) ([]byte, error) { return io.ReadAll(r) }

// bufferedAnswer keeps the answer to a request.
type bufferedAnswer struct {
	header http.Header
	status int
	body   []byte
}

func (a *bufferedAnswer) Header() http.Header { return a.header }

func (a *bufferedAnswer) WriteHeader(status int) { a.status = status }

func (a *bufferedAnswer) Write(b []byte) (int, error) {
	if a.status == 0 {
		a.status = http.StatusOK
	}
	a.body = append(a.body, b...)
	return len(b), nil
}

// rawMessage is a message in its wire form.
type rawMessage []byte

// rawCodec passes messages on as they are.
type rawCodec struct{}

func (rawCodec) Name() string { return "proto" }

func (rawCodec) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(*v.(*rawMessage))}, nil
}

func (rawCodec) Unmarshal(data mem.BufferSlice, v any) error {
	*v.(*rawMessage) = data.Materialize()
	return nil
}
