package tlsconfig

import (
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	promconfig "github.com/prometheus/common/config"
	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding/unicode"

	"github.com/muster-metrics/muster/cluster/pki"
)

// newCertificate returns a new CA, and a node's certificate and key as PEM.
func newCertificate(t *testing.T) (*pki.CA, []byte, []byte) {
	t.Helper()
	ca, err := pki.NewCA("own", time.Now())
	require.NoError(t, err)
	key, err := pki.NewKey()
	require.NoError(t, err)
	raw, err := pki.NewRequest(key, "n1")
	require.NoError(t, err)
	req, err := pki.ParseRequest(raw)
	require.NoError(t, err)
	chain, err := ca.Grant(req, pki.Grant{Identity: pki.Identity{Cluster: "own", Role: pki.RoleNode, Name: "n1"}}, time.Now())
	require.NoError(t, err)
	keyText, err := key.PEM()
	require.NoError(t, err)
	return ca, chain, keyText
}

func TestEveryPEMFileIsReadCompletelyOrRefused(t *testing.T) {
	ca, chain, keyText := newCertificate(t)
	text := func(der []byte) []byte { return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}) }
	leaf, _ := pem.Decode(chain)
	first, second, mark := text(leaf.Bytes), ca.Bundle().Roots(), []byte("\xef\xbb\xbf")
	both := x509.NewCertPool()
	both.AppendCertsFromPEM(slices.Concat(first, second))
	wide, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().Bytes(slices.Concat(first, second))
	require.NoError(t, err)

	dir := t.TempDir()
	keep := func(name string, parts ...[]byte) string {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), slices.Concat(parts...), 0o600))
		return filepath.Join(dir, name)
	}
	certFile, keyFile, caFile := keep("c.pem", mark, first), keep("k.pem", mark, keyText), filepath.Join(dir, "ca.pem")
	web := keep("web.yml", []byte("tls_server_config: {cert_file: c.pem, key_file: k.pem, client_auth_type: RequireAndVerifyClientCert, client_ca_file: ca.pem}"))
	readers := map[string]func() (*x509.CertPool, error){
		"web": func() (*x509.CertPool, error) {
			c, err := ReadWeb(web)
			if err != nil {
				return nil, err
			}
			return c.tls.ClientCAs, nil
		},
		"store": func() (*x509.CertPool, error) {
			c, err := Store{Cert: certFile, Key: keyFile, ClientCA: caFile}.files()
			if err != nil {
				return nil, err
			}
			return c.ClientCAs, nil
		},
		"client": func() (*x509.CertPool, error) {
			c, err := Client(promconfig.TLSConfig{CAFile: caFile, CertFile: certFile, KeyFile: keyFile})
			if err != nil {
				return nil, err
			}
			return c.RootCAs, nil
		},
	}
	bucket := []byte("{type: S3, config: {http_config: {tls_config: {ca_file: " + caFile + "}}}}")
	keep("ca.pem", first, second)
	require.NoError(t, CheckBucketCAs(bucket))
	keep("ca.pem", mark, first, second)
	require.ErrorContains(t, CheckBucketCAs(bucket), "without byte-order marks")
	for name, read := range readers {
		for _, good := range [][]byte{slices.Concat(mark, first, mark, second), wide} {
			keep("ca.pem", good)
			pool, err := read()
			require.NoError(t, err, name)
			require.True(t, both.Equal(pool), name)
		}
		for _, bad := range [][]byte{nil, leaf.Bytes, keyText, slices.Concat(first, second[:200]), slices.Concat(first, text(leaf.Bytes[:90]))} {
			keep("ca.pem", bad)
			_, err := read()
			require.ErrorContains(t, err, "ca.pem", name)
		}
	}
}
