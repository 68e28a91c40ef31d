package tlsconfig

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/exporter-toolkit/web"
	"go.yaml.in/yaml/v2"
	"golang.org/x/time/rate"

	"github.com/muster-metrics/muster/api/usertext"
)

// Web is a parsed web configuration file in the Prometheus exporter-toolkit format.
type Web struct {
	tls     *tls.Config // TLS configuration of the write port
	headers map[string]string
	limiter *rate.Limiter // nil without a rate limit
	ignored []string      // descriptions of the input that has no effect
}

// ReadWeb reads the file of --web.config.file.
func ReadWeb(file string) (*Web, error) {
	text, err := usertext.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("--web.config.file: %w", err)
	}
	c, err := parseWeb(file, text)
	if err != nil {
		return nil, fmt.Errorf("--web.config.file: %w", usertext.ExplainConfig(text, err))
	}
	return c, nil
}

func parseWeb(file string, text []byte) (*Web, error) {
	conf := web.Config{
		TLSConfig:  web.TLSConfig{MinVersion: tls.VersionTLS12, MaxVersion: tls.VersionTLS13},
		HTTPConfig: web.HTTPConfig{HTTP2: true},
	}
	normalized, err := usertext.YAML(text, conf)
	if err == nil {
		err = yaml.UnmarshalStrict(normalized, &conf)
	}
	if err != nil {
		return nil, err
	}
	if err := checkHeaders(conf.HTTPConfig.Header); err != nil {
		return nil, err
	}
	switch {
	case len(conf.Users) > 0:
		return nil, errors.New("basic_auth_users is not supported: tenants and operators authenticate with tokens (`muster tenant token create`, `muster token create`)")
	case conf.TLSConfig.TLSCert == "" && conf.TLSConfig.TLSCertPath == "":
		return nil, errors.New("the file has no tls_server_config with a certificate")
	}
	conf.TLSConfig.SetDirectory(filepath.Dir(file))
	t := &conf.TLSConfig
	if err := errors.Join(inlinePEM(&t.TLSCertPath, &t.TLSCert), inlinePEM(&t.TLSKeyPath, &t.TLSKey), inlineCAs(&t.ClientCAs, &t.ClientCAsText)); err != nil {
		return nil, err
	}
	out := &Web{headers: conf.HTTPConfig.Header}
	if out.tls, err = serverTLS(conf.TLSConfig); err != nil {
		return nil, err
	}
	out.tls.SessionTicketsDisabled = out.tls.ClientAuth != tls.NoClientCert // a resumed session would skip verification against a changed CA or SAN list
	out.tls.NextProtos = http1
	if conf.HTTPConfig.HTTP2 {
		out.tls.NextProtos = http2
	}
	if l := conf.RateLimiterConfig; l.Interval > 0 {
		out.limiter = rate.NewLimiter(rate.Every(l.Interval), l.Burst)
	}
	out.ignored = ignoredWebFields(&conf, text)
	return out, nil
}

// serverTLS converts tls_server_config. Unlike the exporter-toolkit, it allows client_allowed_sans with optional
// certificates, because a sender without one can present a token.
func serverTLS(conf web.TLSConfig) (*tls.Config, error) {
	withoutNames := conf
	withoutNames.ClientAllowedSans = nil
	out, err := web.ConfigToTLSConfig(&withoutNames)
	if err != nil || conf.ClientAllowedSans == nil {
		return out, err
	}
	if out.ClientAuth == tls.NoClientCert {
		return nil, errors.New("client_allowed_sans needs a client_auth_type that asks for a certificate")
	}
	out.VerifyPeerCertificate = func(certs [][]byte, chains [][]*x509.Certificate) error { //nolint:gosec // parseWeb disables session resumption
		if len(certs) == 0 { // client_auth_type has already decided whether the client needs a certificate
			return nil
		}
		return conf.VerifyPeerCertificate(certs, chains)
	}
	return out, nil
}

// ignoredWebFields describes the parts of a valid web configuration that have no effect.
func ignoredWebFields(conf *web.Config, text []byte) (lines []string) {
	if l := conf.RateLimiterConfig; l.Interval <= 0 && l.Burst != 0 {
		lines = append(lines, "rate_limit.burst has no effect without rate_limit.interval")
	}
	if conf.TLSConfig.PreferServerCipherSuites { //nolint:staticcheck // the field is deprecated because it has no effect
		lines = append(lines, "prefer_server_cipher_suites has no effect: the server always chooses the cipher suite")
	}
	if len(conf.TLSConfig.CipherSuites) > 0 && conf.TLSConfig.MinVersion >= tls.VersionTLS13 {
		lines = append(lines, "cipher_suites has no effect with min_version TLS13")
	}
	if err := usertext.CheckPasted(text); err != nil {
		lines = append(lines, err.Error())
	}
	return lines
}

// checkHeaders accepts the same response headers and values as the exporter-toolkit.
func checkHeaders(headers map[string]string) error {
	for name, value := range headers {
		switch {
		case name == "Strict-Transport-Security", name == "X-XSS-Protection", name == "Content-Security-Policy":
		case name == "X-Content-Type-Options" && value == "nosniff":
		case name == "X-Frame-Options" && (value == "deny" || value == "sameorigin"):
		default:
			return fmt.Errorf("the header %s: %s cannot be configured: want Strict-Transport-Security, X-XSS-Protection, Content-Security-Policy, "+
				"X-Content-Type-Options: nosniff, or X-Frame-Options: deny or sameorigin", name, value)
		}
	}
	return nil
}

var http1, http2 = []string{"http/1.1"}, []string{"h2", "http/1.1"}

// WebFile tracks a web configuration file as the exporter-toolkit does: TLS settings are read
// for each handshake, headers follow changes to the file, and the rate limit changes on reload.
type WebFile struct {
	path    string
	log     *slog.Logger
	limiter atomic.Pointer[rate.Limiter]

	mu      sync.Mutex
	headers map[string]string
	read    time.Time // when the headers were last read from the file
}

// headersMaxAge is how long the response headers are cached before the file is read again.
const headersMaxAge = time.Second

// OpenWeb validates the file of --web.config.file and starts tracking it.
func OpenWeb(path string, log *slog.Logger) (*WebFile, error) {
	first, err := ReadWeb(path)
	if err != nil {
		return nil, err
	}
	for _, line := range first.ignored {
		log.Warn("part of the configuration is ignored", "file", path, "reason", line)
	}
	f := &WebFile{path: path, log: log, headers: first.headers, read: time.Now()}
	f.limiter.Store(first.limiter)
	return f, nil
}

// WriteTLS returns the TLS configuration of the write port.
func (f *WebFile) WriteTLS() *tls.Config { return f.tls(nil) }

// ClusterCAProtocol is the ALPN protocol with which a client asks the operator port for the certificate from the
// cluster CA. It is never negotiated. Unlike a reserved server name, it passes proxies that route by that name.
const ClusterCAProtocol = "muster-cluster-ca"

// OperatorTLS returns the TLS configuration of the operator port. Clients that offer ClusterCAProtocol get the
// cluster's certificate, even while the file is invalid.
func (f *WebFile) OperatorTLS(cluster *tls.Config) *tls.Config {
	conf := f.tls(forOperators)
	fromFile := conf.GetConfigForClient
	conf.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if !slices.Contains(hello.SupportedProtos, ClusterCAProtocol) {
			return fromFile(hello)
		}
		pinned := cluster.Clone()
		pinned.MinVersion = tls.VersionTLS13 // at least as strict as any file
		return pinned, nil
	}
	return conf
}

// OTLPTLS returns the TLS configuration of the OTLP port.
func (f *WebFile) OTLPTLS() *tls.Config { return f.tls(forGRPC) }

// tls returns a TLS configuration that reads the web configuration file for each
// handshake. The change callback, if not nil, modifies the settings from the file.
func (f *WebFile) tls(change func(*tls.Config)) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: http2, // enables HTTP/2 support in the server; the web configuration file decides whether it is negotiated
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			now, err := ReadWeb(f.path)
			if err != nil {
				return nil, err
			}
			if change != nil {
				change(now.tls)
			}
			return now.tls, nil
		},
	}
}

// forOperators adapts the write port's TLS settings to the operator port. Operators authenticate
// with tokens, so they need no client certificate even if tenants do.
func forOperators(conf *tls.Config) {
	conf.ClientAuth, conf.VerifyPeerCertificate = tls.NoClientCert, nil
}

// forGRPC adapts the write port's TLS settings to the OTLP port, which always needs HTTP/2.
func forGRPC(conf *tls.Config) { conf.NextProtos = []string{"h2"} }

// Reload reads the file and applies its rate limit, the only setting that needs a reload.
func (f *WebFile) Reload() error {
	c, err := ReadWeb(f.path)
	if err == nil {
		f.limiter.Store(c.limiter)
	}
	return err
}

// currentHeaders returns the response headers configured in the file. While the file is unreadable,
// it returns the previous headers.
func (f *WebFile) currentHeaders() map[string]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now := time.Now(); now.Sub(f.read) >= headersMaxAge {
		f.read = now
		if c, err := ReadWeb(f.path); err != nil {
			f.log.Error("invalid web configuration, refusing new TLS connections until it is fixed", "err", err)
		} else {
			f.headers = c.headers
		}
	}
	return f.headers
}

// Wrap adds the configured headers and the rate limit to requests that arrive over TLS.
func (f *WebFile) Wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS != nil {
			for name, value := range f.currentHeaders() {
				w.Header().Set(name, value)
			}
			if l := f.limiter.Load(); l != nil && !l.Allow() {
				status := http.StatusTooManyRequests
				if r.Header.Get("X-Prometheus-Remote-Write-Version") != "" { // Prometheus drops samples after 429
					status = http.StatusServiceUnavailable
				}
				w.Header().Set("Retry-After", "1")
				http.Error(w, "too many requests: rate_limit of --web.config.file", status)
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}
