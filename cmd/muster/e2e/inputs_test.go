package e2e

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/cli"
)

// input returns the path of a file in testdata/inputs, which holds files as users typically write
// them.
func input(name string) string { return filepath.Join("testdata", "inputs", name) }

func TestCommandsTakeFilesAndValuesAsPeopleWriteThem(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots)
		dry := func(says string, args ...string) {
			t.Helper()
			out, msg, code := b.try(1, append(args, "--dry-run")...)
			require.Zero(t, code, "muster %v: %s%s", args, out, msg)
			require.Contains(t, out+msg, says, "muster %v", args)
		}
		refused := func(says string, args ...string) {
			t.Helper()
			out, msg, code := b.try(1, args...)
			require.Equal(t, exitUsage, code, "muster %v: %s%s", args, out, msg)
			require.Contains(t, msg, says, "muster %v", args)
		}
		dry("hashring0", "ring", "import", "-f", input("hashrings-no-endpoints.json"))
		dry("team-a", "ring", "import", "-f", input("hashrings-bom.json"), "--node", "127.0.6.1:10901=n1", "--replication-factor", "1")
		dry("+ a2  limits.active_series=1000, retention=1w", "tenant", "apply", "-f", input("merge.yaml"))
		refused("line 1 is not UTF-8: save it as UTF-8", "tenant", "apply", "-f", input("tenants-cp1252.yaml"))
		refused(`tenant IDs cannot contain "^"`, "ring", "create", "r", "--tenants", "^a.*", "--replication-factor", "1")
		dry("tenant_defaults.retention: ", "settings", "set", `tenant_defaults={"retention":"9d"}`)
		dry("tenant_defaults.query.experimental_functions: ", "settings", "set", "tenant_defaults.query.experimental_functions=true")
		refused("the setting maintenance has no fields", "settings", "set", "maintenance.on=true")
		_, msg, code := b.try(1, "settings", "set", "tenant_defalts.retention=1d")
		require.NotZero(t, code)
		require.Contains(t, msg, "tenant_defalts")
		dry("maintenance: false -> true", "settings", "set", "maintenance=yes")
		dry("maintenance: false -> true", "settings", "set", "maintenance=True")
		refused("want true or false", "settings", "set", "maintenance=perhaps")
		for _, at := range []string{"1766188800000", "1766188800", "now-1h", "2026-12-20 10:00", "2026-12-20T10:00:00Z"} {
			_, msg, code := b.try(1, "query", "--all-tenants", "--time", at, "vector(1)")
			require.Zero(t, code, "--time %s: %s", at, msg)
		}
		refused("now, now-1h, 2026-12-20T10:00:00Z", "query", "--all-tenants", "--time", "yesterday", "vector(1)")

		b.cli(1, "tenant", "create", "a", "--relabel", "[]", "--out-of-order-window", "20s")
		require.Contains(t, b.cli(1, "tenant", "show", "a"), `"out_of_order_window": "10m"`)
		out, msg, code := b.try(1, "tenant", "set", "a")
		require.Zero(t, code)
		require.Empty(t, out)
		require.Contains(t, msg, "is unchanged")
		refused("did you mean list?", "tenant", "lst")
		for _, flag := range []string{"-v", "--version"} {
			out, _, code := b.try(1, flag)
			require.Zero(t, code)
			require.Contains(t, out, "muster ")
		}
	})
}

// A token file may be a pipe, which can be read only once, though a command sends several
// requests.
func TestATokenFileMayBeAPipe(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1, 1)
	token := b.cli(0, "token", "create", "--role", "operator")
	token = `"` + token[:40] + "\r\n  " + strings.TrimSpace(token[40:]) + "\"\n" // the token is quoted and wrapped across lines, as after copy and paste
	pipe := filepath.Join(t.TempDir(), "token")
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	go func() { _ = os.WriteFile(pipe, []byte(token), 0o600) }()
	out, msg, code := b.try(0, "--server", "https://"+b.nodes[0].cfg.HTTP, "--token-file", pipe, "settings", "set", "max_tenants=7")
	require.Zero(t, code, msg)
	require.Contains(t, out, "max_tenants: ")
}

func TestATokenThatCannotBeWrittenIsAFailure(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 1, 1)
		full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
		require.NoError(t, err)
		defer full.Close()
		var msg bytes.Buffer
		code := cli.Run(t.Context(), []string{"muster", "--data-dir", b.nodes[0].cfg.DataDir, "token", "create", "--role", "viewer"}, full, &msg)
		require.Equal(t, exitFailed, code)
		require.Contains(t, msg.String(), "its output could not be written")
	})
}
