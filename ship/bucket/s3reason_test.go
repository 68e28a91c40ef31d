package bucket

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Operators need the object store's error message, not just the HTTP status text.
func TestErrorsOfS3HaveItsReason(t *testing.T) {
	const denied = `<?xml version="1.0"?><Error><Code>KMS.DisabledException</Code><Message>The key is disabled.</Message></Error>`
	for name, c := range map[string]struct {
		body string
		puts bool // whether PUT requests succeed
		want string
	}{
		"S3":         {denied, false, "test write: upload s3 object: The key is disabled. (KMS.DisabledException)"},
		"no message": {"<Error><Code>InvalidAccessKeyId</Code></Error>", false, "access key ID you provided does not exist"},
		"JSON":       {`{"error": "the quota is used up"}`, false, "the quota is used up"},
		"a proxy":    {"<html><head><title>403</title></head><body><h1>not from\nthis network</h1></body></html>", false, ": not from this network"},
		"no body":    {"", false, "Access Denied"},
		"reads":      {denied, true, "read the test write back: The key is disabled. (KMS.DisabledException)"},
	} {
		t.Run(name, func(t *testing.T) {
			s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				if c.puts && r.Method == http.MethodPut {
					w.Header().Set("ETag", `"x"`)
					return
				}
				w.WriteHeader(http.StatusForbidden)
				_, _ = io.WriteString(w, c.body)
			}))
			defer s.Close()
			b, err := Open(fmt.Appendf(nil, "type: S3\nconfig: {bucket: metrics, endpoint: %q, insecure: true, region: eu, access_key: a, secret_key: b}\n",
				strings.TrimPrefix(s.URL, "http://")), nil, nil)
			require.NoError(t, err)
			defer b.Close()
			require.ErrorContains(t, WriteAndRead(t.Context(), timed(b), "probe", "test"), c.want)
		})
	}
}
