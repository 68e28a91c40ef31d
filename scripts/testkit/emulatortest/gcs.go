package emulatortest

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// serveTokens replaces Google's token service. It issues a token only at the path /valid.
func serveTokens(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/valid" {
		http.Error(w, `{"error":"invalid_grant"}`, http.StatusBadRequest)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprint(w, `{"access_token":"test","token_type":"Bearer","expires_in":3600}`)
}

// startGCS runs fake-gcs-server. It checks no credentials, so wrong credentials are refused by serveTokens.
func startGCS(t *testing.T) Emulator {
	tokens := testkit.NewServer(t, http.HandlerFunc(serveTokens))
	host, port := freeAddress(t)
	address := net.JoinHostPort(host, port)
	t.Setenv("STORAGE_EMULATOR_HOST", address)
	t.Setenv("GCE_METADATA_HOST", tokens.Listener.Addr().String()) // never contact a real metadata service
	start(t, address, nil, "fake-gcs-server", "-scheme", "http", "-host", host, "-port", port,
		"-public-host", address, "-external-url", "http://"+address, "-backend", "memory", "-log-level", "error")
	configWith := func(tokenPath string) func(string) string {
		account := serviceAccount(t, tokens.URL+tokenPath)
		return func(name string) string {
			return fmt.Sprintf("{type: GCS, config: {bucket: %q, service_account: %q}}", name, account)
		}
	}
	return Emulator{
		Config:           configWith("/valid"),
		WrongCredentials: configWith("/revoked"),
		CredentialsError: "invalid_grant",
		BucketError:      "bucket doesn't exist",
		create: func(t *testing.T, name string) {
			body := strings.NewReader(fmt.Sprintf(`{"name":%q}`, name))
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+address+"/storage/v1/b", body)
			require.NoError(t, err)
			resp, err := http.DefaultClient.Do(req)
			require.NoError(t, err)
			require.NoError(t, resp.Body.Close())
			require.Equal(t, http.StatusOK, resp.StatusCode)
		},
	}
}

// serviceAccount returns the key file of a new service account.
func serviceAccount(t *testing.T, tokenURL string) []byte {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(t, err)
	private := pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})
	file, err := json.Marshal(map[string]string{
		"type": "service_account", "client_email": "test@example.com", "token_uri": tokenURL, "private_key": string(private),
	})
	require.NoError(t, err)
	return file
}
