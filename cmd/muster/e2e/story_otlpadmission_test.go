package e2e

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// The client starts a gRPC call but never sends the message body, so any response proves that the
// node refused the call without reading the message.
func TestAnExportIsRefusedBeforeItsMessageIsRead(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) { c.OTLP, c.MaxDecodedBytes = c.Advertise+":0", 1<<20 })
		b.cli(0, "tenant", "create", "a")
		b.cli(0, "settings", "set", "tenant_auth=token")
		token := strings.TrimSpace(b.cli(0, "tenant", "token", "create", "a"))
		transport := &http.Transport{DialContext: network.Dial, Protocols: new(http.Protocols)}
		transport.Protocols.SetUnencryptedHTTP2(true)
		defer transport.CloseIdleConnections()
		for _, c := range []struct {
			token  string
			length uint32
			want   codes.Code
		}{{"MUSTER1.a.b.c", 1 << 20, codes.Unauthenticated}, {token, 100 << 20, codes.ResourceExhausted}} {
			body, send := io.Pipe()
			go func() { _, _ = send.Write(binary.BigEndian.AppendUint32([]byte{0}, c.length)) }()
			giveUp := time.AfterFunc(30*time.Second, func() { send.Close() })
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPost,
				"http://"+b.nodes[0].node.Addresses().OTLP+"/opentelemetry.proto.collector.metrics.v1.MetricsService/Export", body)
			require.NoError(t, err)
			req.Header.Set("Content-Type", "application/grpc")
			req.Header.Set("Authorization", "Bearer "+c.token)
			resp, err := transport.RoundTrip(req)
			require.NoError(t, err)
			giveUp.Stop()
			send.Close()
			resp.Body.Close()
			require.Equal(t, fmt.Sprint(int(c.want)), resp.Header.Get("Grpc-Status"), resp.Header.Get("Grpc-Message"))
		}
	})
}

// With optional client certificates, senders may authenticate with either a certificate or a token.
func TestASenderWithoutAnOptionalCertificateIsServed(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		dir := t.TempDir()
		roots := selfSignedFiles(t, dir)
		web := filepath.Join(dir, "web.yml")
		require.NoError(t, os.WriteFile(web, []byte(`tls_server_config:
  cert_file: cert.pem
  key_file: key.pem
  client_auth_type: VerifyClientCertIfGiven
  client_ca_file: cert.pem
  client_allowed_sans: [prometheus.example]
http_server_config: {http2: false}
`), 0o600))
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) { c.OTLP, c.WebConfig = c.Advertise+":0", web })
		b.cli(0, "tenant", "create", "a")
		export := func(certificates ...tls.Certificate) error {
			conf := &tls.Config{RootCAs: roots, ServerName: "example.com", Certificates: certificates}
			conn, err := dialGRPC(b.nodes[0].node.Addresses().OTLP, credentials.NewTLS(conf))
			require.NoError(t, err)
			defer conn.Close()
			_, err = pmetricotlp.NewGRPCClient(conn).Export(metadata.AppendToOutgoingContext(t.Context(), "thanos-tenant", "a"), visitors(time.Now(), 7))
			return err
		}
		testkit.Eventually(b.t, "a sender without a certificate", func() error { return export() })
		otherName, err := tls.LoadX509KeyPair(filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem"))
		require.NoError(t, err)
		require.Error(t, export(otherName))
	})
}

// selfSignedFiles writes cert.pem and key.pem for example.com, and returns a pool that trusts them.
func selfSignedFiles(t *testing.T, dir string) *x509.CertPool {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{DNSNames: []string{"example.com"}, NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	require.NoError(t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	require.NoError(t, os.WriteFile(filepath.Join(dir, "cert.pem"), cert, 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "key.pem"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}), 0o600))
	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM(cert))
	return roots
}
