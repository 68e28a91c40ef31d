package otlpgrpc

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/muster-metrics/muster/api/listener"
	"github.com/muster-metrics/muster/api/store"
)

const (
	// exportMethod is the only gRPC method of the OTLP port.
	exportMethod = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export"
	// maxExports is the maximum number of concurrent export requests per connection.
	maxExports = 64
	// exportWindow is the flow-control window of one export, in bytes. The connection window is the
	// sum of all stream windows, so an export that waits for memory does not stall the other
	// exports.
	exportWindow = 128 << 10
	// grpcPrefixBytes is the length of the prefix of a gRPC message: a compression flag and the length.
	grpcPrefixBytes = 5
)

// NewServer returns the server for OTLP over gRPC. It is a plain HTTP/2 server, because grpc-go
// reads a whole message before a handler can refuse it. Here the message becomes the body of a
// request to the write handler, which checks the tenant and the size and reserves memory before it
// reads the body.
//
// The uncompressed callback marks the context of a request whose body is not compressed.
func NewServer(write http.Handler, uncompressed func(context.Context) context.Context, refusals *listener.RefusalLog) *http.Server {
	s := listener.NewHTTPServer(exportHandler{write, uncompressed}, refusals)
	s.Protocols = new(http.Protocols)
	s.Protocols.SetHTTP2(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	s.HTTP2 = &http.HTTP2Config{MaxConcurrentStreams: maxExports, MaxReceiveBufferPerStream: exportWindow, MaxReceiveBufferPerConnection: maxExports * exportWindow}
	return s
}

// exportHandler translates gRPC export calls for the handler of OTLP over HTTP.
type exportHandler struct {
	write        http.Handler
	uncompressed func(context.Context) context.Context
}

// ServeHTTP handles one gRPC call.
func (e exportHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") {
		http.Error(w, "this port serves OTLP over gRPC; send OTLP over HTTP to --remote-write.address", http.StatusUnsupportedMediaType)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "application/grpc")
	h.Set("Grpc-Accept-Encoding", "gzip")
	h["Content-Length"] = nil // some clients stop reading before the trailer if Content-Length is set
	message, err := e.export(w, r)
	if err != nil { // a gRPC response without a message carries its status in the headers
		s := status.Convert(err)
		h.Set("Grpc-Status", strconv.Itoa(int(s.Code())))
		h.Set("Grpc-Message", percentEncode(s.Message()))
		if details, err := proto.Marshal(s.Proto()); err == nil && len(s.Proto().GetDetails()) > 0 {
			h.Set("Grpc-Status-Details-Bin", base64.RawStdEncoding.EncodeToString(details))
		}
		return
	}
	h.Set("Trailer", "Grpc-Status")
	_, _ = w.Write(append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)) //nolint:gosec // the response is protobuf, not HTML
	h.Set("Grpc-Status", "0")
}

// percentEncode encodes a status message as the gRPC protocol specifies: it escapes only % and
// bytes that are not printable ASCII.
func percentEncode(text string) string {
	var out []byte
	for _, c := range []byte(text) {
		if c < ' ' || c > '~' || c == '%' {
			out = fmt.Appendf(out, "%%%02X", c)
		} else {
			out = append(out, c)
		}
	}
	return string(out)
}

// export passes the message of a gRPC call to the write handler and returns the response message.
func (e exportHandler) export(w http.ResponseWriter, call *http.Request) (message []byte, err error) {
	defer func() {
		if p := recover(); p != nil {
			message, err = nil, store.PanicError(call.Context(), p)
		}
	}()
	r, err := e.exportRequest(call)
	if err != nil {
		return nil, err
	}
	out := exportResponse{bufferedResponse{header: http.Header{}}, http.NewResponseController(w)}
	e.write.ServeHTTP(&out, r)
	if out.header.Get("Connection") == "close" {
		w.Header().Set("Connection", "close") // the server sends GOAWAY and finishes the other calls
	}
	if out.status == http.StatusOK {
		return out.body, nil
	}
	var failure rpcstatus.Status
	if err := proto.Unmarshal(out.body, &failure); err != nil || failure.GetCode() == 0 {
		return nil, status.Errorf(codes.Unavailable, "%d %s", out.status, http.StatusText(out.status))
	}
	return nil, withRetryInfo(status.FromProto(&failure), out.header.Get("Retry-After")).Err()
}

// exportRequest converts a gRPC call into an OTLP request over HTTP. It reads only the prefix of
// the message.
func (e exportHandler) exportRequest(call *http.Request) (*http.Request, error) {
	if call.URL.Path != exportMethod || call.Method != http.MethodPost {
		return nil, status.Error(codes.Unimplemented, "unknown method: this port serves only "+exportMethod)
	}
	var prefix [grpcPrefixBytes]byte
	if _, err := io.ReadFull(call.Body, prefix[:]); errors.Is(err, os.ErrDeadlineExceeded) {
		return nil, status.Error(codes.Unavailable, "the message did not arrive in time")
	} else if err != nil {
		return nil, status.Errorf(codes.Internal, "read the message: %v", err)
	}
	ctx, compressed, encoding := call.Context(), prefix[0] != 0, cmp.Or(call.Header.Get("Grpc-Encoding"), "identity")
	if compressed && encoding != "gzip" {
		return nil, status.Errorf(codes.Unimplemented, "compression %.20q is not supported: want gzip or none", encoding)
	}
	if !compressed {
		ctx = e.uncompressed(ctx)
	}
	r, length := call.Clone(ctx), int64(binary.BigEndian.Uint32(prefix[1:]))
	r.URL = &url.URL{Path: "/api/v1/otlp/v1/metrics"}
	r.ContentLength, r.Body = length, io.NopCloser(&messageReader{io.LimitedReader{R: call.Body, N: length}})
	r.Header.Set("Content-Type", "application/x-protobuf")
	r.Header.Del("Content-Encoding")
	if compressed {
		r.Header.Set("Content-Encoding", "gzip")
	}
	return r, nil
}

// messageReader reads one gRPC message. A stream that ends within the message is an error.
type messageReader struct{ rest io.LimitedReader }

func (m *messageReader) Read(b []byte) (int, error) {
	n, err := m.rest.Read(b)
	if errors.Is(err, io.EOF) && m.rest.N > 0 {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// withRetryInfo adds a Retry-After value, in seconds, to a status as the RetryInfo detail that gRPC
// exporters read.
func withRetryInfo(s *status.Status, after string) *status.Status {
	seconds, err := strconv.Atoi(after)
	if err != nil {
		return s
	}
	if detailed, err := s.WithDetails(&errdetails.RetryInfo{RetryDelay: durationpb.New(time.Duration(seconds) * time.Second)}); err == nil {
		return detailed
	}
	return s
}

// exportResponse buffers the response of the write handler and lets the handler set a read deadline
// on the gRPC stream.
type exportResponse struct {
	bufferedResponse
	stream *http.ResponseController
}

func (a *exportResponse) SetReadDeadline(t time.Time) error { return a.stream.SetReadDeadline(t) }

// bufferedResponse is an http.ResponseWriter that keeps the response in memory.
type bufferedResponse struct {
	header http.Header
	status int
	body   []byte
}

func (a *bufferedResponse) Header() http.Header { return a.header }

func (a *bufferedResponse) WriteHeader(status int) { a.status = status }

func (a *bufferedResponse) Write(b []byte) (int, error) {
	if a.status == 0 {
		a.status = http.StatusOK
	}
	a.body = append(a.body, b...)
	return len(b), nil
}
