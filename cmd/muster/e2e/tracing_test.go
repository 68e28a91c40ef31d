package e2e

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	coltracepb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/cmd/muster/server/tracing"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// collector receives traces like an OpenTelemetry collector.
type collector struct {
	coltracepb.UnimplementedTraceServiceServer
	mu    sync.Mutex
	spans []collected
	auth  []string
}

type collected struct {
	node string
	*tracepb.Span
}

func (c *collector) take(req *coltracepb.ExportTraceServiceRequest) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, rs := range req.ResourceSpans {
		node := ""
		for _, a := range rs.Resource.Attributes {
			if a.Key == "service.instance.id" {
				node = a.Value.GetStringValue()
			}
		}
		for _, ss := range rs.ScopeSpans {
			for _, s := range ss.Spans {
				c.spans = append(c.spans, collected{node, s})
			}
		}
	}
}

func (c *collector) Export(_ context.Context, req *coltracepb.ExportTraceServiceRequest) (*coltracepb.ExportTraceServiceResponse, error) {
	c.take(req)
	return &coltracepb.ExportTraceServiceResponse{}, nil
}

func (c *collector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var in io.Reader = r.Body
	if r.Header.Get("Content-Encoding") == "gzip" {
		z, err := gzip.NewReader(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		in = z
	}
	raw, err := io.ReadAll(in)
	var req coltracepb.ExportTraceServiceRequest
	if err == nil {
		err = proto.Unmarshal(raw, &req)
	}
	if err != nil || r.URL.Path != "/custom/traces" {
		http.Error(w, fmt.Sprint(err), http.StatusBadRequest)
		return
	}
	c.mu.Lock()
	c.auth = append(c.auth, r.Header.Get("Authorization"))
	c.mu.Unlock()
	c.take(&req)
}

// chain returns nil if a write request's span under the given parent span has a
// descendant span for each replica that stored its samples.
func (c *collector) chain(trace, parent string) error {
	spans := c.of(trace)
	for _, receive := range spans["n1 receive"] {
		if fmt.Sprintf("%x", receive.ParentSpanId) != parent {
			return fmt.Errorf("a request has the parent %x", receive.ParentSpanId)
		}
		stored := 0
		for _, node := range []string{"n1", "n2", "n3"} {
			for _, share := range spans["n1 share "+node] {
				for _, store := range spans[node+" store"] {
					if bytes.Equal(share.ParentSpanId, receive.SpanId) && bytes.Equal(store.ParentSpanId, share.SpanId) {
						stored++
					}
				}
			}
		}
		if stored == 3 {
			return nil
		}
	}
	return fmt.Errorf("there are %v", slices.Collect(maps.Keys(spans)))
}

// The `of` method returns the spans of a trace, keyed by node and span name.
func (c *collector) of(trace string) map[string][]collected {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := map[string][]collected{}
	for _, s := range c.spans {
		if fmt.Sprintf("%x", s.TraceId) == trace {
			key := s.node + " " + s.Name
			out[key] = append(out[key], s)
		}
	}
	return out
}

// traced returns an option that configures a node to send traces to the collector.
func traced(t *testing.T, conf string) func(*server.Config) {
	c, err := tracing.Parse([]byte(conf))
	require.NoError(t, err)
	return func(cfg *server.Config) { cfg.Tracing = c }
}

// TestMissingCollectorCostsNoWrite checks that writes succeed while the trace collector is down,
// and that a gRPC collector receives traces once it is up.
func TestMissingCollectorCostsNoWrite(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	address := l.Addr().String()
	require.NoError(t, l.Close())
	conf := fmt.Sprintf("{type: otlp, config: {client_type: grpc, endpoint: %q, insecure: true, timeout: 1s, service_name: metrics}}", address)
	b := slottedBed(t, 1, 1, fewSlots, traced(t, conf))
	b.write(0, "a", batch("m", 10, time.Now().UnixMilli())...)
	c := &collector{}
	server := grpc.NewServer(grpc.WaitForHandlers(true))
	coltracepb.RegisterTraceServiceServer(server, c)
	testkit.Eventually(b.t, "the collector is there again", func() (err error) {
		l, err = net.Listen("tcp", address)
		return err
	})
	done := make(chan error)
	go func() { done <- server.Serve(l) }()
	n := int64(0)
	testkit.Eventually(b.t, "traces arrive", func() error {
		n++
		b.write(0, "a", batch("m", 10, time.Now().UnixMilli()+n)...)
		_ = b.nodes[0].node.Tracing.Provider.ForceFlush(context.Background())
		c.mu.Lock()
		defer c.mu.Unlock()
		if len(c.spans) == 0 {
			return fmt.Errorf("none of %d writes", n)
		}
		return nil
	})
	b.stop(0)
	server.Stop()
	require.NoError(t, <-done)
}

func TestTracingConfigurations(t *testing.T) {
	none, err := tracing.Parse([]byte(" \n"))
	require.NoError(t, err)
	require.Nil(t, none)
	require.Nil(t, (*tracing.Exporter)(nil).Tracer())
	good := "type: OTLP\nconfig:\n  client_type: grpc\n  endpoint: h:4317\n"
	for _, more := range []string{
		"", "  sampler_type: traceidratiobased\n  sampler_param: '0.1'\n", "  sampler_type: ParentBasedAlwaysSample\n",
		"  retry_config: {retry_enabled: true, retry_initial_interval: 1s}\n  reconnection_period: 5s\n",
		"  tls_config: {insecure_skip_verify: true}\n", "  resource_attributes: {zone: a}\n", "  compression: none\n",
	} {
		_, err := tracing.Parse([]byte(good + more))
		require.NoError(t, err, more)
	}
	for conf, says := range map[string]string{
		"type: JAEGER": "want OTLP",
		"type: OTLP\nconfig: {client_type: grpc}":    "HOST:PORT",
		good + "  compression: zstd\n":               "gzip or none",
		good + "  sampler_type: sometimes\n":         "alwayssample",
		good + "  sampler_type: traceidratiobased\n": "from 0 to 1",
		good + "  colour: red\n":                     "colour",
		good + "  tls_config: {ca_file: /nosuch}\n":  "tls_config",
	} {
		_, err := tracing.Parse([]byte(conf))
		require.ErrorContains(t, err, says, conf)
	}
}
