package e2e

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// awaitStatus waits until the output of `cluster status` contains a text, and returns its exit code.
func (b *bed) awaitStatus(text string) (code int) {
	b.t.Helper()
	testkit.Eventually(b.t, "the status has "+text, func() error {
		var out, msg string
		out, msg, code = b.try(0, "cluster", "status")
		if !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
			time.Sleep(500 * time.Millisecond)
			return errors.New(out + msg)
		}
		return nil
	})
	return code
}

// writeCertificate writes a key and a self-signed certificate for example.com to one file. The times are relative to now.
func writeCertificate(t *testing.T, path string, from, until time.Duration) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	require.NoError(t, err)
	template := &x509.Certificate{DNSNames: []string{"example.com"}, NotBefore: time.Now().Add(from), NotAfter: time.Now().Add(until)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	require.NoError(t, err)
	key, err := x509.MarshalPKCS8PrivateKey(private)
	require.NoError(t, err)
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	require.NoError(t, os.WriteFile(path, text, 0o600))
}

const certificateLife = 90 * 24 * time.Hour

// ownCertificates returns a cluster whose last node has the operator's certificates, and their files by flag.
func ownCertificates(t *testing.T, nodes int) (*bed, map[string]string) {
	web, store := filepath.Join(t.TempDir(), "web.pem"), filepath.Join(t.TempDir(), "store.pem")
	writeCertificate(t, web, 0, certificateLife)
	writeCertificate(t, store, 0, certificateLife)
	b := slottedBed(t, nodes, nodes, fewSlots, func(c *server.Config) {
		if c.Name == fmt.Sprint("n", nodes) {
			c.OTLP = c.Write
			c.WebConfig = yamlFile(t, fmt.Sprintf("tls_server_config: {cert_file: %q, key_file: %[1]q}", web))
			c.StoreTLS = server.StoreTLS{Mode: "on", Cert: store, Key: store, ClientCA: yamlFile(t, string(newOwnCA(t).Bundle().Roots()))}
		}
	})
	return b, map[string]string{"web.config.file": web, "grpc.tls-cert": store}
}

func TestMistakesInTLSAreRetriedAndReported(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, _ := ownCertificates(t, 3)
		secure := b.nodes[2].node.Addresses()
		for range 10 { // a balancer's checks
			for _, address := range []string{secure.Write, secure.OTLP, secure.GRPC, b.nodes[0].cfg.Write} {
				conn, err := network.Dial(t.Context(), "tcp", address)
				require.NoError(t, err)
				require.NoError(t, conn.Close())
			}
			b.callerOf("https://"+secure.Write, "").gets("/-/ready", http.StatusOK, "")
		}
		time.Sleep(15 * time.Second)
		require.NotContains(t, b.cli(0, "cluster", "status"), "TLS")

		for range 3 {
			code, text := b.post(2, "a", []byte("samples"))
			require.Equal(t, http.StatusServiceUnavailable, code, text)
			require.Contains(t, text, "https://")
			conn, err := dialGRPC(secure.OTLP, insecure.NewCredentials())
			require.NoError(t, err)
			_, err = pmetricotlp.NewGRPCClient(conn).Export(t.Context(), visitors(time.Now(), 1))
			require.Equal(t, codes.Unavailable, status.Code(err), err)
			require.NoError(t, conn.Close())
			for _, address := range []string{secure.Write, b.nodes[0].cfg.Write} {
				_, err = dialTLS(t.Context(), address, &tls.Config{ServerName: "example.com", RootCAs: x509.NewCertPool()})
				require.Error(t, err)
			}
		}
		for _, mistake := range []string{"write port, clients send plain HTTP", "OTLP port, clients send plain HTTP", "clients reject the node's"} {
			b.awaitStatus(mistake)
		}
		require.InDelta(t, 6, b.scrape(t, 2)[`muster_door_tls_failures_total{door="write"}`], 0)
	})
}

func TestTheStatusCoversEveryServedCertificate(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, files := ownCertificates(t, 1)
		require.Contains(t, b.messagesOf(0, "tenant", "create", "a"), "url: https://example.com:")
		require.NotContains(t, b.messagesOf(0, "tenant", "token", "create", "a"), "muster-ca.pem")
		remote := []string{"--server", "https://" + b.nodes[0].cfg.HTTP, "--token-file", b.save("token", b.cli(0, "token", "create", "--role", "viewer")), "tenant", "list"}
		b.cli(0, remote...)
		for flag, file := range files {
			expiry := time.Now().Add(73 * time.Hour)
			writeCertificate(t, file, 0, time.Until(expiry))
			require.Zero(t, b.awaitStatus(flag+" expires in 3 days"))
			b.awaitStatus("certificates valid for 3 days")
			require.InDelta(t, expiry.Unix(), b.scrape(t, 0)[`muster_served_certificate_expires_timestamp_seconds{flag="`+flag+`"}`], 1)

			writeCertificate(t, file, time.Hour, certificateLife)
			require.Equal(t, exitUnhealthy, b.awaitStatus(flag+" is not valid before"))
			writeCertificate(t, file, 0, 20*time.Second)
			require.Equal(t, exitUnhealthy, b.awaitStatus(flag+" expired at"))
			b.messagesOf(exitUnhealthy, "cluster", "verify")
			require.NoError(t, os.Remove(file))
			require.Equal(t, exitUnhealthy, b.awaitStatus(flag+" cannot be loaded"))
			b.cli(0, remote...)

			writeCertificate(t, file, 0, certificateLife)
			require.NotContains(t, b.awaitHealthy(0), "TLS")
			b.cli(0, "cluster", "verify")
		}
	})
}
