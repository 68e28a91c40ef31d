package tracing

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	promconfig "github.com/prometheus/common/config"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"go.yaml.in/yaml/v2"
	"google.golang.org/grpc/credentials"

	"github.com/muster-metrics/muster/api/tlsconfig"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/redact"
)

// Config is a tracing configuration in the Thanos format. Only the type OTLP is supported.
type Config struct {
	Type   string     `yaml:"type"`
	Config otlpConfig `yaml:"config"`

	secrets redact.Secrets
	pasted  error // a non-breaking space that has become part of a value
}

type otlpConfig struct {
	ClientType  string            `yaml:"client_type"` // OTLP transport: grpc or http
	Endpoint    string            `yaml:"endpoint"`    // address of the trace collector, as HOST:PORT
	URLPath     string            `yaml:"url_path"`    // used only by the http transport; default /v1/traces
	Insecure    bool              `yaml:"insecure"`    // disables TLS
	Compression string            `yaml:"compression"` // compression of exported traces: gzip or none
	Timeout     time.Duration     `yaml:"timeout"`     // timeout of one export; default 10s
	Headers     map[string]string `yaml:"headers"`
	// ReconnectionPeriod is the time between two connection attempts of the grpc client.
	ReconnectionPeriod time.Duration        `yaml:"reconnection_period"`
	Retry              retryConfig          `yaml:"retry_config"`
	TLS                promconfig.TLSConfig `yaml:"tls_config"`
	ServiceName        string               `yaml:"service_name"` // service name in traces; default "muster"
	ResourceAttributes map[string]string    `yaml:"resource_attributes"`
	SamplerType        string               `yaml:"sampler_type"`
	SamplerParam       string               `yaml:"sampler_param"`

	sampler sdktrace.Sampler
	tls     *tls.Config
}

type retryConfig struct {
	Enabled         bool          `yaml:"retry_enabled"`
	InitialInterval time.Duration `yaml:"retry_initial_interval"`
	MaxInterval     time.Duration `yaml:"retry_max_interval"`
	MaxElapsedTime  time.Duration `yaml:"retry_max_elapsed_time"`
}

// Exporter exports this node's traces. A nil Exporter does nothing.
type Exporter struct{ Provider *sdktrace.TracerProvider }

// Parse parses a tracing configuration. It returns nil if conf is blank.
func Parse(conf []byte) (*Config, error) {
	c, err := parse(conf)
	if c != nil {
		c.secrets = redact.InConfig(conf)
		c.pasted = usertext.CheckPasted(conf)
	}
	return c, usertext.ExplainConfig(conf, err)
}

func parse(conf []byte) (*Config, error) {
	if len(strings.TrimSpace(string(conf))) == 0 {
		return nil, nil
	}
	var c Config
	conf, err := usertext.YAML(conf, c)
	if err != nil {
		return nil, err
	}
	if err := yaml.UnmarshalStrict(conf, &c); err != nil {
		return nil, err
	}
	if !strings.EqualFold(c.Type, "OTLP") {
		return nil, fmt.Errorf("type %q: want OTLP", c.Type)
	}
	switch {
	case c.Config.ClientType != "grpc" && c.Config.ClientType != "http":
		return nil, fmt.Errorf("client_type %q: want grpc or http", c.Config.ClientType)
	case c.Config.Endpoint == "":
		return nil, errors.New("endpoint: want HOST:PORT")
	case c.Config.Compression != "" && c.Config.Compression != "none" && c.Config.Compression != "gzip":
		return nil, fmt.Errorf("compression %q: want gzip or none", c.Config.Compression)
	}
	if err = c.Config.splitURL(); err != nil {
		return nil, err
	}
	if c.Config.sampler, err = c.Config.parseSampler(); err != nil {
		return nil, err
	}
	if c.Config.tls, err = tlsconfig.Client(c.Config.TLS); err != nil {
		return nil, fmt.Errorf("tls_config: %w", err)
	}
	return &c, nil
}

// Warnings describes each field that is set but has no effect. The configuration may be nil.
func (c *Config) Warnings() (lines []string) {
	if c == nil {
		return nil
	}
	check := func(ignored bool, line string) {
		if ignored {
			lines = append(lines, line)
		}
	}
	if c.pasted != nil {
		lines = append(lines, "--tracing.config: "+c.pasted.Error())
	}
	o := c.Config
	check(o.URLPath != "" && o.ClientType == "grpc", "url_path has no effect with client_type grpc")
	check(o.ReconnectionPeriod != 0 && o.ClientType == "http", "reconnection_period has no effect with client_type http")
	check(o.TLS != promconfig.TLSConfig{} && o.Insecure, "tls_config has no effect with insecure or an http:// endpoint")
	check(o.Retry != retryConfig{} && !o.Retry.Enabled, "retry_config has no effect without retry_enabled")
	check(o.SamplerParam != "" && !strings.HasSuffix(strings.ToLower(o.SamplerType), "traceidratiobased"), "sampler_param has no effect without sampler_type traceidratiobased")
	return lines
}

// splitURL splits an endpoint given as a URL into host and path. The scheme http disables TLS.
func (c *otlpConfig) splitURL() error {
	if !strings.Contains(c.Endpoint, "://") {
		return nil
	}
	u, err := url.Parse(c.Endpoint)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return fmt.Errorf("endpoint %q: want HOST:PORT", c.Endpoint)
	}
	c.Endpoint, c.Insecure = u.Host, u.Scheme == "http"
	if c.URLPath == "" {
		c.URLPath = strings.TrimSuffix(u.Path, "/")
	}
	return nil
}

// Start starts the exporter without connecting. If the collector is down, traces are lost but
// writes are unaffected.
func Start(c *Config, node, version string, log *slog.Logger) (*Exporter, error) {
	if c == nil {
		return nil, nil
	}
	exporter := otlptrace.NewUnstarted(c.Config.client())
	if err := exporter.Start(context.Background()); err != nil {
		return nil, fmt.Errorf("start trace exporter: %w", c.secrets.Error(err))
	}
	logExportErrors(log, c.secrets)
	return &Exporter{sdktrace.NewTracerProvider(
		sdktrace.WithBatcher(exporter), sdktrace.WithSampler(c.Config.sampler), sdktrace.WithResource(c.Config.resource(node, version)),
	)}, nil
}

// logExportErrors logs the exporter's errors, at most one per minute.
func logExportErrors(log *slog.Logger, secrets redact.Secrets) {
	var last atomic.Int64
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		now, logged := time.Now().Unix(), last.Load()
		if now-logged >= 60 && last.CompareAndSwap(logged, now) {
			log.Warn("failed to export traces", "err", secrets.Error(err))
		}
	}))
}

// Tracer returns the tracer for the write path, or nil if tracing is disabled.
func (t *Exporter) Tracer() trace.Tracer {
	if t == nil {
		return nil
	}
	return t.Provider.Tracer("github.com/muster-metrics/muster")
}

// Close sends the remaining traces and waits at most three seconds for the collector.
func (t *Exporter) Close() {
	if t == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	_ = t.Provider.Shutdown(ctx) // logExportErrors has already logged export failures
}

// resource returns the OpenTelemetry resource that identifies this node in traces.
func (c otlpConfig) resource(node, version string) *resource.Resource {
	all := []attribute.KeyValue{
		attribute.String("service.name", cmp.Or(c.ServiceName, "muster")), attribute.String("service.instance.id", node), attribute.String("service.version", version),
	}
	for k, v := range c.ResourceAttributes {
		all = append(all, attribute.String(k, v))
	}
	return resource.NewSchemaless(all...)
}

// parseSampler returns the sampler that selects the writes to trace. The default matches Thanos:
// follow the sender's sampling decision, and trace every write without one.
func (c otlpConfig) parseSampler() (sdktrace.Sampler, error) {
	kind, parent := strings.CutPrefix(strings.ToLower(c.SamplerType), "parentbased")
	var s sdktrace.Sampler
	switch kind {
	case "alwayssample":
		s = sdktrace.AlwaysSample()
	case "neversample":
		s = sdktrace.NeverSample()
	case "traceidratiobased":
		part, err := usertext.Share(c.SamplerParam)
		if err != nil {
			return nil, fmt.Errorf("sampler_param %w", err)
		}
		s = sdktrace.TraceIDRatioBased(part)
	case "":
		s, parent = sdktrace.AlwaysSample(), true
	default:
		return nil, fmt.Errorf("sampler_type %q: want alwayssample, neversample or traceidratiobased, optionally with the prefix parentbased", c.SamplerType)
	}
	if parent {
		s = sdktrace.ParentBased(s)
	}
	return s, nil
}

func (c otlpConfig) client() otlptrace.Client {
	if c.ClientType == "grpc" {
		opts := []otlptracegrpc.Option{otlptracegrpc.WithEndpoint(c.Endpoint), otlptracegrpc.WithHeaders(c.Headers)}
		if c.Insecure {
			opts = append(opts, otlptracegrpc.WithInsecure())
		} else {
			opts = append(opts, otlptracegrpc.WithTLSCredentials(credentials.NewTLS(c.tls)))
		}
		if c.Compression == "gzip" {
			opts = append(opts, otlptracegrpc.WithCompressor("gzip"))
		}
		if c.Timeout > 0 {
			opts = append(opts, otlptracegrpc.WithTimeout(c.Timeout))
		}
		if c.ReconnectionPeriod > 0 {
			opts = append(opts, otlptracegrpc.WithReconnectionPeriod(c.ReconnectionPeriod))
		}
		if c.Retry.Enabled {
			opts = append(opts, otlptracegrpc.WithRetry(otlptracegrpc.RetryConfig(c.Retry)))
		}
		return otlptracegrpc.NewClient(opts...)
	}
	opts := []otlptracehttp.Option{otlptracehttp.WithEndpoint(c.Endpoint), otlptracehttp.WithHeaders(c.Headers)}
	if c.Insecure {
		opts = append(opts, otlptracehttp.WithInsecure())
	} else {
		opts = append(opts, otlptracehttp.WithTLSClientConfig(c.tls))
	}
	if c.URLPath != "" {
		opts = append(opts, otlptracehttp.WithURLPath(c.URLPath))
	}
	if c.Compression == "gzip" {
		opts = append(opts, otlptracehttp.WithCompression(otlptracehttp.GzipCompression))
	}
	if c.Timeout > 0 {
		opts = append(opts, otlptracehttp.WithTimeout(c.Timeout))
	}
	if c.Retry.Enabled {
		opts = append(opts, otlptracehttp.WithRetry(otlptracehttp.RetryConfig(c.Retry)))
	}
	return otlptracehttp.NewClient(opts...)
}
