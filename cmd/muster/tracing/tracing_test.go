package tracing

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/pki"
)

func TestTheCAFileIsReadCompletelyOrRefused(t *testing.T) {
	ca, err := pki.NewCA("own", time.Now())
	require.NoError(t, err)
	roots, want := ca.Bundle().Roots(), x509.NewCertPool()
	want.AppendCertsFromPEM(roots)
	file := filepath.Join(t.TempDir(), "ca.pem")
	parse := func(pem ...[]byte) (*Config, error) {
		require.NoError(t, os.WriteFile(file, slices.Concat(pem...), 0o600))
		return Parse([]byte("{type: OTLP, config: {client_type: grpc, endpoint: 'localhost:1', tls_config: {ca_file: " + file + "}}}"))
	}
	c, err := parse([]byte("\xef\xbb\xbf"), roots)
	require.NoError(t, err)
	require.True(t, want.Equal(c.Config.tls.RootCAs))
	_, err = parse(roots, roots[:200])
	require.ErrorContains(t, err, "ca.pem")
}
