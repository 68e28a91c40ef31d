package e2e

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cmd/muster/cli"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// losingProxy forwards requests to a node's socket, but drops the responses to changes after the
// node has applied them. The `lose` counter holds how many more responses to drop. It returns the
// directory of the proxy's own socket.
func losingProxy(t *testing.T, b *bed, lose *atomic.Int64) (dir string) {
	t.Helper()
	dir, err := os.MkdirTemp(b.dir, "proxy")
	require.NoError(t, err)
	l, err := network.Listen(t.Context(), "unix", filepath.Join(dir, server.SocketName))
	require.NoError(t, err)
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return network.Dial(ctx, "unix", filepath.Join(b.nodes[0].cfg.DataDir, server.SocketName))
	}}
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "muster"})
	proxy.Transport = transport
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.Request.Method != http.MethodGet && lose.Add(-1) >= 0 {
			_, _ = io.Copy(io.Discard, r.Body)
			panic(http.ErrAbortHandler) // abort the connection
		}
		return nil
	}
	srv := &http.Server{Handler: proxy, ReadHeaderTimeout: time.Second}
	done := make(chan struct{})
	go func() { defer close(done); _ = srv.Serve(l) }()
	t.Cleanup(func() {
		_ = srv.Close()
		<-done
		transport.CloseIdleConnections()
	})
	return dir
}

// TestChangeIsRetriedAfterLostAnswer checks that a command retries a change with the same request
// ID, so that the change is applied once. If all retries fail, the command prints how to retry.
func TestChangeIsRetriedAfterLostAnswer(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 1, 1)
		var lose atomic.Int64
		dir := losingProxy(t, b, &lose)
		try := func(limit time.Duration, args ...string) (string, string, int) {
			var out, msg bytes.Buffer
			ctx, cancel := context.WithTimeout(context.Background(), limit)
			defer cancel()
			code := cli.Run(ctx, append([]string{"muster", "--data-dir", dir}, args...), &out, &msg)
			return out.String(), msg.String(), code
		}
		events := func() int { return len(b.nodes[0].node.Cluster.State().Events(0)) }

		before := events()
		lose.Store(2)
		_, msg, code := try(testkit.Patience, "tenant", "create", "a") // the retry must not create the tenant a second time, which would cause a conflict
		require.Zero(t, code, msg)
		require.Equal(t, before+1, events(), "it was made once")

		lose.Store(1)
		out, msg, code := try(testkit.Patience, "tenant", "token", "create", "a")
		require.Zero(t, code, msg)
		require.Len(t, b.nodes[0].node.Cluster.State().Tenant("a").GetTokens(), 1, "one token was made")
		require.Contains(t, out, "MUSTERT1.")

		// If every response is lost, the outcome is unknown until the command is repeated with the
		// same request ID.
		before = events()
		lose.Store(1 << 40)
		_, msg, code = try(2*time.Second, "tenant", "create", "b")
		require.Equal(t, exitFailed, code, msg)
		require.Contains(t, msg, "unknown outcome")
		id := regexp.MustCompile(`--request-id ([0-9a-f]{32})`).FindStringSubmatch(msg)
		require.Len(t, id, 2, msg)
		b.cli(0, "tenant", "create", "b", "--request-id", id[1])
		require.Equal(t, before+1, events(), "it was made once")
		_, msg, code = b.try(0, "tenant", "create", "c", "--request-id", id[1])
		require.Equal(t, exitUsage, code, "another change with the same id: %s", msg)
	})
}
