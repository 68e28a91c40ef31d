package bucket

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
)

// errorsOfAllCalls returns the error of each kind of request.
func errorsOfAllCalls(t *testing.T, b objstore.Bucket) map[string]error {
	ctx := t.Context()
	read := func(body io.ReadCloser, err error) error {
		if err == nil {
			defer body.Close()
			_, err = io.ReadAll(body)
		}
		return err
	}
	_, exists := b.Exists(ctx, "x")
	_, attributes := b.Attributes(ctx, "x")
	return map[string]error{
		"exists": exists, "attributes": attributes,
		"get":    read(b.Get(ctx, "x")),
		"range":  read(b.GetRange(ctx, "x", 0, 1)),
		"upload": b.Upload(ctx, "x", strings.NewReader("x")),
		"delete": b.Delete(ctx, "x"),
		"list":   b.Iter(ctx, "", func(string) error { return nil }),
		"times":  b.IterWithAttributes(ctx, "", func(objstore.IterObjectAttributes) error { return nil }),
	}
}

// openAzure opens a container of a mock server with a shared access signature, and without retries.
func openAzure(t *testing.T, fields string, serve http.HandlerFunc) objstore.Bucket {
	t.Helper()
	s := httptest.NewServer(serve)
	t.Cleanup(s.Close)
	b, err := Open(fmt.Appendf(nil, `{type: AZURE, config: {%s storage_account: a, container: b, pipeline_config: {max_tries: 1, retry_delay: 1ms},
  storage_connection_string: "BlobEndpoint=%s/a;SharedAccessSignature=sp=r&sig=hunter2%%2B"}}`, fields, s.URL), nil, nil)
	require.NoError(t, err)
	return b
}

func TestAnAzureSignatureIsInNoError(t *testing.T) {
	b := openAzure(t, "", func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	for call, err := range errorsOfAllCalls(t, b) {
		require.ErrorAs(t, err, new(*url.Error), call)
		require.NotContains(t, fmt.Sprintf("%+v", err), "hunter2", call)
	}
}

func TestARedactedErrorStillMeansThatAnObjectIsMissing(t *testing.T) {
	b := openAzure(t, "", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/a/b" {
			w.Header().Set("x-ms-error-code", "BlobNotFound")
			w.WriteHeader(http.StatusNotFound)
		}
	})
	_, err := b.Get(t.Context(), "x")
	require.ErrorContains(t, err, "sig=xxxxx")
	require.True(t, b.IsObjNotFoundErr(err))
}

func TestSecretsThatAProxyRepeatsAreInNoErrorOrLog(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		code := map[bool]string{true: "NoSuchKey", false: "AccessDenied"}[strings.HasSuffix(r.URL.Path, "absent")]
		w.WriteHeader(map[string]int{"NoSuchKey": http.StatusNotFound, "AccessDenied": http.StatusForbidden}[code])
		fmt.Fprintf(w, "<Error><Code>%s</Code><Message>you sent %s</Message></Error>", code, r.Header.Get("X-Amz-Security-Token"))
	}))
	defer s.Close()
	var log bytes.Buffer
	b, err := Open(fmt.Appendf(nil, `{type: S3, config: {bucket: bbb, endpoint: %q, region: r, insecure: true, trace: {enable: true},
  access_key: a, secret_key: s, session_token: hunter2}}`, s.Listener.Addr()), slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug})), nil)
	require.NoError(t, err)
	all := errorsOfAllCalls(t, b)
	for call, err := range all {
		require.True(t, IsDenied(err), "%s: %v", call, err)
		require.NotContains(t, err.Error(), "hunter2", call)
	}
	require.True(t, b.IsAccessDeniedErr(all["get"]))
	_, err = b.Get(t.Context(), "absent")
	require.ErrorContains(t, err, "you sent xxxxx")
	require.True(t, b.IsObjNotFoundErr(err))
	require.Contains(t, log.String(), "X-Amz-Security-Token")
	require.NotContains(t, log.String(), "hunter2")
}
