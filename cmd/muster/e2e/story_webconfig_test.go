package e2e

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// Tenants must present client certificates, and operators must present tokens. Response headers,
// HTTP/2 and the rate limit follow the web configuration file.
func TestTheWebConfigurationIsHonoured(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		dir, ca := t.TempDir(), newOwnCA(t)
		keep := func(name string, text []byte) string {
			path := filepath.Join(dir, name)
			require.NoError(t, os.WriteFile(path, text, 0o600))
			return path
		}
		pair := ownPair(t, ca, testkit.WorldOf(t).Host(1))
		keep("crt", pair[0])
		keep("key", pair[1])
		roots := keep("ca", ca.Bundle().Roots())
		config := keep("web.yml", []byte(`
tls_server_config: {cert_file: crt, key_file: key, client_auth_type: RequireAndVerifyClientCert, client_ca_file: ca}
http_server_config: {headers: {Strict-Transport-Security: max-age=60}}
rate_limit: {interval: 1h, burst: 3}
`))
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) {
			c.WebConfig = config
		})
		token := keep("token", []byte(b.cli(0, "token", "create", "--role", "viewer")))
		b.cli(0, "--ca-file", roots, "--server", "https://"+b.nodes[0].cfg.HTTP, "--token-file", token, "tenant", "list")

		client := &http.Client{Transport: &http.Transport{DialContext: network.Dial, ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{RootCAs: ca.Bundle().Pool()}}}
		defer client.CloseIdleConnections()
		ask := func() (*http.Response, error) {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+b.nodes[0].cfg.Write+"/api/v1/labels", nil)
			require.NoError(t, err)
			resp, err := client.Do(req)
			if err == nil {
				resp.Body.Close()
			}
			return resp, err
		}
		conn, err := dialTLS(t.Context(), b.nodes[0].cfg.Write, &tls.Config{RootCAs: ca.Bundle().Pool(), ServerName: b.nodes[0].cfg.Advertise})
		require.NoError(t, err)
		defer conn.Close()
		_, err = conn.Read(make([]byte, 1))
		require.ErrorContains(t, err, "certificate required")
		own, err := tls.X509KeyPair(pair[0], pair[1])
		require.NoError(t, err)
		client.Transport.(*http.Transport).TLSClientConfig.Certificates = []tls.Certificate{own}
		resp, err := ask()
		require.NoError(t, err)
		require.Equal(t, "HTTP/2.0", resp.Proto)
		require.Equal(t, "max-age=60", resp.Header.Get("Strict-Transport-Security"))
		_, err = ask()
		require.NoError(t, err)
		resp, err = ask()
		require.NoError(t, err)
		require.Equal(t, http.StatusTooManyRequests, resp.StatusCode)
		code, text := tokenCaller{t: t, client: client, base: "https://" + b.nodes[0].cfg.Write}.send(http.MethodPost, "/api/v1/receive", nil, "X-Prometheus-Remote-Write-Version", "0.1.0")
		require.Equal(t, http.StatusServiceUnavailable, code, text)
		require.Contains(t, text, "Retry-After:[1]")
	})
}

// As in Prometheus, changes to the web configuration and the files it refers to apply from the next
// connection. Failed handshakes are logged.
func TestTheWebConfigurationIsReadAgain(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		dir, ours, old, renewed := t.TempDir(), newOwnCA(t), newOwnCA(t), newOwnCA(t)
		keep := func(name string, text []byte) string {
			path := filepath.Join(dir, name)
			require.NoError(t, os.WriteFile(path, text, 0o600))
			return path
		}
		pair := ownPair(t, ours, testkit.WorldOf(t).Host(1))
		keep("crt", pair[0])
		keep("key", pair[1])
		keep("ca", old.Bundle().Roots())
		text := "tls_server_config: {cert_file: crt, key_file: key, client_auth_type: RequireAndVerifyClientCert, client_ca_file: ca}\n"
		config := keep("web.yml", []byte(text))
		var log lockedLog
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) {
			c.WebConfig = config
			c.Log = slog.New(slog.NewTextHandler(&log, nil))
		})
		ask := func(ca *pki.CA) (*http.Response, error) {
			client := ownPair(t, ca, "sender")
			pair, err := tls.X509KeyPair(client[0], client[1])
			require.NoError(t, err)
			transport := &http.Transport{DialContext: network.Dial, ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{RootCAs: ours.Bundle().Pool(), Certificates: []tls.Certificate{pair}}}
			defer transport.CloseIdleConnections()
			resp, err := (&http.Client{Transport: transport}).Get("https://" + b.nodes[0].cfg.Write + "/api/v1/labels")
			if err == nil {
				resp.Body.Close()
			}
			return resp, err
		}
		resp, err := ask(old)
		require.NoError(t, err)
		require.Equal(t, "HTTP/2.0", resp.Proto, "unless the file says otherwise")
		_, err = ask(renewed)
		require.Error(t, err)
		testkit.Eventually(b.t, "the refusal is logged", func() error {
			if text := log.String(); !strings.Contains(text, "write port refused a TLS handshake") || !strings.Contains(text, "unknown authority") {
				return errors.New(text)
			}
			return nil
		})
		keep("ca", renewed.Bundle().Roots())
		_, err = ask(renewed)
		require.NoError(t, err)
		_, err = ask(old)
		require.Error(t, err, "its CA is no more in the file")
		keep("web.yml", []byte(text+"http_server_config: {http2: false, headers: {X-Frame-Options: deny}}\n"))
		testkit.Eventually(b.t, "the headers are those of the file", func() error {
			if resp, err = ask(renewed); err != nil || resp.Header.Get("X-Frame-Options") != "deny" {
				return fmt.Errorf("%v, %w", resp, err)
			}
			return nil
		})
		require.Equal(t, "HTTP/1.1", resp.Proto)
	})
}

// lockedLog is a log buffer that is safe for concurrent reads and writes.
type lockedLog struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *lockedLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *lockedLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func TestAReloadAppliesTheRateLimitAndSurvivesABrokenFile(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		dir, reload := t.TempDir(), make(chan os.Signal)
		roots, web := selfSignedFiles(t, dir), filepath.Join(dir, "web.yml")
		const text = "tls_server_config: {cert_file: cert.pem, key_file: key.pem}\n"
		require.NoError(t, os.WriteFile(web, []byte(text), 0o600))
		var log lockedLog
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) {
			c.WebConfig, c.Reload, c.Log = web, reload, slog.New(slog.NewTextHandler(&log, nil))
		})
		for _, c := range []struct{ text, logs string }{
			{"tls_server_config: [", "configuration reload failed"},
			{text + "rate_limit: {interval: 1h, burst: 1}\n", "configuration reloaded"},
		} {
			require.NoError(t, os.WriteFile(web, []byte(c.text), 0o600))
			reload <- syscall.SIGHUP
			testkit.Until(t, "the log has "+c.logs, func() bool { return strings.Contains(log.String(), c.logs) })
		}
		client := http.Client{Transport: &http.Transport{DialContext: network.Dial, TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "example.com"}}}
		defer client.CloseIdleConnections()
		for _, want := range []int{http.StatusOK, http.StatusTooManyRequests} {
			resp, err := client.Get("https://" + b.nodes[0].node.Addresses().Write + "/api/v1/status/buildinfo")
			require.NoError(t, err)
			resp.Body.Close()
			require.Equal(t, want, resp.StatusCode)
		}
	})
}
