package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/api/admin"
)

// Most senders drop their samples after a 404. Extra slashes in the path are therefore accepted. A
// sender that uses another receiver's path gets an error with the correct path, and is reported to
// operators.
func TestSendersWithAnotherPathAreTold(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "a")
		post := func(path, media string, body []byte, headers ...string) (int, string) {
			t.Helper()
			req, err := http.NewRequest(http.MethodPost, "http://"+b.nodes[0].cfg.Write+path, bytes.NewReader(body))
			require.NoError(t, err)
			req.Header.Set("Content-Type", media)
			req.Header.Set("User-Agent", "Sender/1.0")
			for k := 0; k+1 < len(headers); k += 2 {
				req.Header.Set(headers[k], headers[k+1])
			}
			client := http.Client{Transport: b.client.Transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
			resp, err := client.Do(req)
			require.NoError(t, err)
			defer resp.Body.Close()
			text, err := io.ReadAll(resp.Body)
			require.NoError(t, err)
			return resp.StatusCode, string(text)
		}
		const protobuf = "application/x-protobuf"
		at := time.Now()
		for i, path := range []string{"/api/v1/receive/", "/api/v1/write/", "/api/v1/push//", "//api/v1/receive"} {
			code, text := post(path, protobuf, snappy.Encode(nil, body(batch(fmt.Sprintf("m%d", i), 1, at.UnixMilli())...)), "THANOS-TENANT", "a", "Content-Encoding", "snappy")
			require.Equal(t, http.StatusNoContent, code, "%s: %s", path, text)
		}
		export, err := visitors(at, 1).MarshalProto()
		require.NoError(t, err)
		for _, path := range []string{"/api/v1/otlp/", "/api/v1/otlp/v1/metrics/"} {
			code, text := post(path, protobuf, export, "THANOS-TENANT", "a")
			require.Equal(t, http.StatusOK, code, "%s: %s", path, text)
		}
		for _, path := range []string{"/", "/api/prom/push", "/api/v1/prom/write", "/insert/0/prometheus/api/v1/write", "/receive"} {
			code, text := post(path, protobuf, nil)
			require.Equal(t, http.StatusNotFound, code, path)
			require.Contains(t, text, "send remote write to /api/v1/receive, OTLP metrics to /api/v1/otlp/v1/metrics")
		}
		for _, path := range []string{"/v1/metrics", "/otlp/v1/metrics", "/api/v1/otlp/v1/traces"} { // OpenTelemetry Collectors log only errors in OTLP's format
			code, text := post(path, protobuf, nil)
			require.Equal(t, http.StatusNotFound, code, path)
			var why rpcstatus.Status
			require.NoError(t, proto.Unmarshal([]byte(text), &why), path)
			require.Equal(t, codes.NotFound, codes.Code(why.GetCode()))
			require.Contains(t, why.GetMessage(), "OTLP metrics to /api/v1/otlp/v1/metrics")
		}
		code, text := post("/v1/metrics", "application/json", []byte("{}"), "THANOS-TENANT", "a")
		require.Equal(t, http.StatusNotFound, code)
		require.True(t, strings.HasPrefix(text, "{"), text)

		var senders admin.Senders
		require.Equal(t, http.StatusOK, b.report(0, "/senders?tenant=a", &senders))
		require.Len(t, senders.Senders, 1)
		require.Equal(t, "unknown path /v1/metrics", senders.Senders[0].Protocol)
		require.Equal(t, http.StatusOK, b.report(0, "/senders", &senders))
		require.Len(t, senders.Senders, 2, "one has no tenant")
		var refusals admin.Refusals
		require.Equal(t, http.StatusOK, b.report(0, "/tenants/a/refusals", &refusals))
		require.Len(t, refusals.Refusals, 1)
		require.Equal(t, "unknown path", refusals.Refusals[0].Reason)
		require.Contains(t, refusals.Refusals[0].Detail, "POST /v1/metrics does not exist")

		// An existing path responds with 405 to the wrong method, and an unknown path with 404.
		for path, want := range map[string]int{"/api/v1/receive": http.StatusMethodNotAllowed, "/api/v1/nothing": http.StatusNotFound, "/api/v1/labels/": http.StatusOK} {
			req, err := http.NewRequest(http.MethodGet, "http://"+b.nodes[0].cfg.Write+path, nil)
			require.NoError(t, err)
			req.Header.Set("THANOS-TENANT", "a")
			resp, err := b.client.Do(req)
			require.NoError(t, err)
			resp.Body.Close()
			require.Equal(t, want, resp.StatusCode, path)
		}
	})
}
