package tlsconfig

import (
	"crypto/tls"
	"testing"

	"github.com/prometheus/exporter-toolkit/web"
	"github.com/stretchr/testify/require"
)

func TestWebFieldsWithoutEffectAreListed(t *testing.T) {
	var conf web.Config
	conf.TLSConfig.CipherSuites = []web.Cipher{web.Cipher(tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256)}
	require.Empty(t, ignoredWebFields(&conf, nil))
	conf.TLSConfig.MinVersion, conf.TLSConfig.PreferServerCipherSuites, conf.RateLimiterConfig.Burst = tls.VersionTLS13, true, 5 //nolint:staticcheck // the deprecated field must be reported
	require.Len(t, ignoredWebFields(&conf, []byte("a: b\u00a0")), 4)
}
