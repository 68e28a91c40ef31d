package server

import (
	"cmp"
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

	"github.com/muster-metrics/muster/api/store"
	"github.com/muster-metrics/muster/ingest"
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

// newOTLP returns the server for OTLP over gRPC. It is a plain HTTP/2 server, because grpc-go reads
// a whole message before a handler can refuse it. Here the message becomes the body of a request to
// the write handler, which checks the tenant and the size and reserves memory before it reads the
// body.
func (d *doors) newOTLP() *http.Server {
	write := d.write.Handler
	s := d.newServer("OTLP", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { serveExport(write, w, r) }))
	s.Protocols = new(http.Protocols)
	s.Protocols.SetHTTP2(true)
	s.Protocols.SetUnencryptedHTTP2(true)
	s.HTTP2 = &http.HTTP2Config{MaxConcurrentStreams: maxExports, MaxReceiveBufferPerStream: exportWindow, MaxReceiveBufferPerConnection: maxExports * exportWindow}
	return s
}

// serveExport handles one gRPC call.
func serveExport(write http.Handler, w http.ResponseWriter, r *http.Request) {
	if !strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") {
		http.Error(w, "this port serves OTLP over gRPC; send OTLP over HTTP to --remote-write.address", http.StatusUnsupportedMediaType)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "application/grpc")
	h.Set("Grpc-Accept-Encoding", "gzip")
	h["Content-Length"] = nil // some clients stop reading before the trailer if Content-Length is set
	message, err := export(write, w, r)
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
func export(write http.Handler, w http.ResponseWriter, call *http.Request) (message []byte, err error) {
	defer func() {
		if p := recover(); p != nil {
			message, err = nil, store.PanicError(call.Context(), p)
		}
	}()
	r, err := exportRequest(call)
	if err != nil {
		return nil, err
	}
	out := exportAnswer{bufferedAnswer{header: http.Header{}}, http.NewResponseController(w)}
	write.ServeHTTP(&out, r)
	if out.header.Get("Connection") == "close" {
		w.Header().Set("Connection", "close") // the server sends GOAWAY and finishes the other calls
	}
	if out.status == http.StatusOK {
		return out.body, nil
	}
	var why rpcstatus.Status
	if err := proto.Unmarshal(out.body, &why); err != nil || why.GetCode() == 0 {
		return nil, status.Errorf(codes.Unavailable, "%d %s", out.status, http.StatusText(out.status))
	}
	return nil, withRetryInfo(status.FromProto(&why), out.header.Get("Retry-After")).Err()
}

// exportRequest converts a gRPC call into an OTLP request over HTTP. It reads only the prefix of
// the message.
func exportRequest(call *http.Request) (*http.Request, error) {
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
		ctx = ingest.WithDecodedBody(ctx)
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
	if told, err := s.WithDetails(&errdetails.RetryInfo{RetryDelay: durationpb.New(time.Duration(seconds) * time.Second)}); err == nil {
		return told
	}
	return s
}

// exportAnswer buffers the response of the write handler and lets the handler set a read deadline
// on the gRPC stream.
type exportAnswer struct {
	bufferedAnswer
	stream *http.ResponseController
}

func (a *exportAnswer) SetReadDeadline(t time.Time) error { return a.stream.SetReadDeadline(t) }

// bufferedAnswer is an http.ResponseWriter that keeps the response in memory.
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
