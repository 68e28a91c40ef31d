package tlsconfig

import (
	"crypto/tls"
	"encoding/pem"
	"testing"

	"github.com/prometheus/common/config"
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

func TestAllowedNamesNeedAClientCertificateToCheck(t *testing.T) {
	_, chain, key := newCertificate(t)
	otherName, _ := pem.Decode(chain)
	conf := web.TLSConfig{TLSCert: string(chain), TLSKey: config.Secret(key), ClientAllowedSans: []string{"prometheus.example"}}
	_, err := serverTLS(conf)
	require.ErrorContains(t, err, "client_allowed_sans needs a client_auth_type")
	for _, kind := range []string{"VerifyClientCertIfGiven", "RequireAndVerifyClientCert"} {
		conf.ClientAuth = kind
		got, err := serverTLS(conf)
		require.NoError(t, err, kind)
		require.ErrorContains(t, got.VerifyPeerCertificate([][]byte{otherName.Bytes}, nil), "could not find allowed SANs", kind)
	}
}
