package cli

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/usertext"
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
		if cfg, err = ServerConfig(c, slog.New(slog.DiscardHandler)); err != nil {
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
		{"--query.log-slower-than 0", ""},
		{"--query.log-slower-than -1s", "or 0 to disable the log"},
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
	require.Equal(t, "10s", cfg.SlowQuery.String())
	require.Equal(t, "X-Tenant", cfg.TenantHeader)
	require.Equal(t, "10.0.0.1", cfg.Advertise)
	require.EqualValues(t, 8<<30, cfg.MemoryBudget)
	require.Equal(t, "127.0.6.8:4318", cfg.Tracing.Config.Endpoint)
	require.True(t, cfg.Tracing.Config.Insecure)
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
		got, err := usertext.Time(text, now)
		require.NoError(t, err, text)
		require.True(t, want.Equal(got), "%s is %v, want %v", text, got, want)
	}
	for _, text := range []string{"", "now+", "now-", "later", "-5", "NaN"} {
		_, err := usertext.Time(text, now)
		require.Error(t, err, "%q", text)
	}
}
