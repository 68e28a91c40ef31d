package tracing

import (
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"strings"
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

func TestFieldsWithoutEffectGetAWarning(t *testing.T) {
	for fields, want := range map[string]string{
		"client_type: grpc, url_path: /a":                                                    "url_path",
		"client_type: http, reconnection_period: 1s":                                         "reconnection_period",
		"client_type: http, insecure: true, tls_config: {server_name: a}":                    "tls_config",
		"client_type: http, retry_config: {retry_max_interval: 1s}":                          "retry_config",
		"client_type: http, sampler_param: 1":                                                "sampler_param",
		"client_type: http, service_name: a\u00a0":                                           "non-breaking space",
		"client_type: http, url_path: /a, sampler_type: traceidratiobased, sampler_param: 1": "",
	} {
		c, err := Parse([]byte("{type: OTLP, config: {endpoint: 'h:1', " + fields + "}}"))
		if err != nil {
			t.Fatal(fields, err)
		}
		if got := strings.Join(c.Warnings(), "\n"); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: warnings %q, want %q", fields, got, want)
		}
	}
}
