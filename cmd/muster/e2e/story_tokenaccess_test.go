package e2e

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/api/usage"
	"github.com/muster-metrics/muster/cmd/muster/server"
)

func TestReadOnlyAndWriteOnlyTokensAreCheckedOnEveryRoute(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots, func(c *server.Config) { c.OTLP = c.Advertise + ":0" })
		b.cli(0, "tenant", "create", "a")
		reader, msg, _ := b.try(0, "tenant", "token", "create", "a", "--access", "read")
		require.Contains(t, msg, ", read-only, shown only once")
		require.Contains(t, msg, "can still read and write without a token")
		_, msg, _ = b.try(0, "settings", "set", "tenant_auth=token")
		require.Contains(t, msg, "all their tokens are read-only: a\n")
		reader, writer := "Bearer "+strings.TrimSpace(reader), "Bearer "+strings.TrimSpace(b.cli(0, "tenant", "token", "create", "a", "--access", "write"))
		require.Regexp(t, `(?s)tenant, read-only .*tenant, write-only `, b.cli(1, "tenant", "token", "list", "a"))
		for _, access := range []string{"", "all"} {
			_, msg, code := b.try(0, "tenant", "token", "create", "a", "--access", access)
			require.Equal(t, 2, code)
			require.Contains(t, msg, "want read, write, read-write or rules")
		}

		send := func(method, path, token string) (int, string) {
			req, err := http.NewRequestWithContext(t.Context(), method, "http://"+b.nodes[2].cfg.Write+path, nil)
			require.NoError(t, err)
			req.Header.Set("Authorization", token)
			resp, err := b.client.Do(req)
			require.NoError(t, err)
			defer resp.Body.Close()
			text, err := io.ReadAll(resp.Body)
			require.NoError(t, err)
			return resp.StatusCode, string(text)
		}
		for _, path := range []string{"receive", "write", "push", "otlp", "otlp/v1/metrics", "import/prometheus"} {
			code, text := send(http.MethodPost, "/api/v1/"+path, reader)
			require.Equal(t, http.StatusForbidden, code, path)
			require.Contains(t, text, "is read-only and cannot write: `muster tenant token create a --access write`")
		}
		for _, path := range append(prom.Paths(), usage.StatusPath, "/api/v1/queries") {
			code, text := send(http.MethodGet, strings.Replace(path, "{name}", "job", 1), writer)
			require.Equal(t, http.StatusForbidden, code, path)
			require.Contains(t, text, "is write-only and cannot read")
		}
		conn, err := dialGRPC(b.nodes[1].node.Addresses().OTLP, insecure.NewCredentials())
		require.NoError(t, err)
		defer conn.Close()
		for token, want := range map[string]codes.Code{reader: codes.PermissionDenied, writer: codes.OK} {
			_, err := pmetricotlp.NewGRPCClient(conn).Export(metadata.AppendToOutgoingContext(t.Context(), "authorization", token), visitors(time.Now(), 7))
			require.Equal(t, want, status.Code(err), "%v", err)
		}

		code, text := b.verdict(1, "", snappy.Encode(nil, body(batch("m", 1, time.Now().UnixMilli())...)), "Authorization", writer)
		require.Equal(t, http.StatusNoContent, code, text)
		code, text = send(http.MethodGet, "/api/v1/query?query=m", reader)
		require.Equal(t, http.StatusOK, code, text)
		require.Contains(t, text, `"__name__":"m"`)
	})
}
