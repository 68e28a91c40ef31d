package cli

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

// input returns the path of a file in testdata/inputs, which holds files as users typically write
// them.
func input(name string) string { return filepath.Join("testdata", "inputs", name) }

// serverStarts reads the flags of `muster server` and the files that they name, and opens
// the node.
func serverStarts(t *testing.T, args ...string) (server.Config, error) {
	t.Helper()
	var cfg server.Config
	app := newApp(stdio{&bytes.Buffer{}, &bytes.Buffer{}})
	app.Command("server").Action = func(c *cli.Context) (err error) {
		if cfg, err = serverConfig(c, slog.New(slog.DiscardHandler)); err != nil {
			return err
		}
		cfg.Write, cfg.HTTP, cfg.GRPC, cfg.Peer = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
		n, err := server.New(cfg)
		if err != nil {
			return err
		}
		defer n.Close()
		return n.Open(c.Context)
	}
	words, err := sortArgs(app, append([]string{"muster", "server", "--data-dir", t.TempDir(), "--node-name", "n1"}, args...))
	require.NoError(t, err)
	return cfg, app.RunContext(t.Context(), words)
}

func TestServerTakesFlagsAndFilesAsPeopleWriteThem(t *testing.T) {
	folder := t.TempDir()
	t.Setenv("BUCKET_DIR", folder)
	for _, c := range []struct {
		args string
		says string // substring of the expected error; "" if the server starts
	}{
		{"--objstore.config-file " + input("objstore-empty.yml"), input("objstore-empty.yml") + ": the file is empty"},
		{"--objstore.config-file " + input("objstore-env.yml"), ""},
		{"--objstore.config-file " + input("objstore-typo.yml"), "--objstore.config-file " + input("objstore-typo.yml") + ": open S3 bucket: line 8: unknown field \"acess_key\""},
		{"--objstore.config-file " + input("objstore-endpoint-url.yml"), `endpoint "http://127.0.6.9:9": want HOST:PORT without http://`},
		{"--tracing.config-file " + input("tracing-endpoint-url.yml"), ""},
		{"--tenant-header THANOS-TENANT:", ""},
		{"--tenant-header X_<Tenant>", "want a header name"},
		{"--advertise-address 10.0.0.1:19391", ""},
		{"--advertise-address 10.0.0.1:0", ""},
		{"--advertise-address fe80::1%eth0", ""},
		{"--memory-budget 8589934592 --max-request-bytes 8Mi", ""},
		{"--memory-budget 8G", ""},
		{"--memory-budget 8Gi", ""},
		{"--memory-budget 8Q", "want a size such as 32MiB"},
	} {
		t.Run(c.args, func(t *testing.T) {
			_, err := serverStarts(t, strings.Fields(c.args)...)
			if c.says == "" {
				require.NoError(t, err)
				return
			}
			require.ErrorContains(t, err, c.says)
		})
	}
	require.NoError(t, os.Unsetenv("BUCKET_DIR"))
	_, err := serverStarts(t, "--objstore.config-file", input("objstore-env.yml"))
	require.ErrorContains(t, err, "the environment variable BUCKET_DIR is not set")

	cfg, err := serverStarts(t, "--tenant-header", " X-Tenant: ", "--advertise-address", "10.0.0.1:19391", "--memory-budget", "8Gi", "--tracing.config-file", input("tracing-endpoint-url.yml"))
	require.NoError(t, err)
	require.Equal(t, "X-Tenant", cfg.TenantHeader)
	require.Equal(t, "10.0.0.1", cfg.Advertise)
	require.EqualValues(t, 8<<30, cfg.MemoryBudget)
	require.Equal(t, "127.0.6.8:4318", cfg.Tracing.Config.Endpoint)
	require.True(t, cfg.Tracing.Config.Insecure)
}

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
		refused(timeForms, "query", "--all-tenants", "--time", "yesterday", "vector(1)")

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
		code := run(t.Context(), []string{"muster", "--data-dir", b.nodes[0].cfg.DataDir, "token", "create", "--role", "viewer"}, stdio{full, &msg})
		require.Equal(t, exitFailed, code)
		require.Contains(t, msg.String(), "its output could not be written")
	})
}

func TestAnEmptyVariableMeansTheDefault(t *testing.T) {
	t.Setenv("MUSTER_HTTP_ADDRESS", "")
	t.Setenv("MUSTER_ZONE", "a")
	ignoreEmptyVariables()
	_, set := os.LookupEnv("MUSTER_HTTP_ADDRESS")
	require.False(t, set)
	require.Equal(t, "a", os.Getenv("MUSTER_ZONE"))
}

// urfave/cli treats backquoted text in a flag's usage as the placeholder for its value.
func TestHelpHasNoPlaceholderByAccident(t *testing.T) {
	var look func(commands []*cli.Command)
	look = func(commands []*cli.Command) {
		for _, c := range commands {
			for _, f := range c.Flags {
				if d, ok := f.(cli.DocGenerationFlag); ok {
					require.NotContains(t, d.GetUsage(), "`", "%s --%s", c.FullName(), f.Names()[0])
				}
			}
			look(c.Subcommands)
		}
	}
	look(Commands().Commands)
}

func TestTimesAsPeopleTypeThem(t *testing.T) {
	now := time.Date(2026, 12, 20, 12, 0, 0, 0, time.UTC)
	for text, want := range map[string]time.Time{
		"now": now, "now-90m": now.Add(-90 * time.Minute), "1766188800": time.Unix(1766188800, 0), "1766188800000": time.Unix(1766188800, 0),
		"1766188800.5": time.UnixMilli(1766188800500), "2026-12-20 10:00": time.Date(2026, 12, 20, 10, 0, 0, 0, time.Local),
		"2026-12-20": time.Date(2026, 12, 20, 0, 0, 0, 0, time.Local), "2026-12-20T10:00:00+01:00": time.Date(2026, 12, 20, 9, 0, 0, 0, time.UTC),
	} {
		got, err := parseTime(text, now)
		require.NoError(t, err, text)
		require.True(t, want.Equal(got), "%s is %v, want %v", text, got, want)
	}
	for _, text := range []string{"", "now+", "now-", "later", "-5", "NaN"} {
		_, err := parseTime(text, now)
		require.Error(t, err, "%q", text)
	}
}
