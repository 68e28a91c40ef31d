package e2e

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/cli"
)

// openConsole runs `muster console` for a node until the test ends, and returns the address that
// it prints.
func openConsole(t *testing.T, dataDir string, args ...string) string {
	t.Helper()
	in, out := io.Pipe()
	ctx, end := context.WithCancel(context.Background())
	done := make(chan int)
	go func() {
		code := cli.Run(ctx, append([]string{"muster", "console", "--no-browser", "--data-dir", dataDir}, args...), out, io.Discard)
		out.Close()
		done <- code
	}()
	lines := bufio.NewReader(in)
	line, err := lines.ReadString('\n')
	require.NoError(t, err)
	rest := make(chan struct{})
	go func() { defer close(rest); _, _ = io.Copy(io.Discard, lines) }() // discard the URLs that the command prints later
	t.Cleanup(func() {
		end()
		require.Zero(t, <-done)
		<-rest
	})
	return strings.TrimSpace(line)
}

func TestConsole(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1, 1)
	token := filepath.Join(b.dir, "viewer")
	require.NoError(t, os.WriteFile(token, []byte(b.cli(0, "token", "create", "--role", "viewer")), 0o600))
	for role, args := range map[string][]string{
		"admin":  nil,
		"viewer": {"--server", "https://" + b.nodes[0].cfg.HTTP, "--token-file", token},
	} {
		address, once, found := strings.Cut(openConsole(t, b.nodes[0].cfg.DataDir, args...), "/#once=")
		require.True(t, found, address)
		resp, err := http.Post(address+"/console/session", "application/json", strings.NewReader(`{"once":"`+once+`"}`))
		require.NoError(t, err)
		var session struct{ Token string }
		require.NoError(t, json.NewDecoder(resp.Body).Decode(&session))
		resp.Body.Close()

		ask := func(method, path string) (int, []byte) {
			r, err := http.NewRequest(method, address+path, bytes.NewReader([]byte("{}")))
			require.NoError(t, err)
			r.Header.Set("Authorization", "Bearer "+session.Token)
			resp, err := http.DefaultClient.Do(r)
			require.NoError(t, err)
			defer resp.Body.Close()
			text, err := io.ReadAll(resp.Body)
			require.NoError(t, err)
			return resp.StatusCode, text
		}
		_, text := ask("GET", "/api/v1/whoami")
		var me admin.Identity
		require.NoError(t, json.Unmarshal(text, &me))
		require.Equal(t, []string{role, "n1", "test", "test"}, []string{me.Role, me.Node, me.Cluster, me.Version})
		want := map[string]int{"admin": 200, "viewer": 403}[role]
		code, text := ask("PUT", "/api/v1/tenants/a")
		require.Equal(t, want, code, "%s", text)
	}
}
