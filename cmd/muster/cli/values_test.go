package cli

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server/memlimit"
)

// yamlFile writes a file for a test and returns its name.
func yamlFile(t *testing.T, text string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "f.yml")
	require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
	return name
}

func TestTheSizeLimitNeedsAUnit(t *testing.T) {
	for text, want := range map[string]int64{"500GiB": 500 << 30, "1 MB": 1_000_000, "0": 0, "0B": 0} {
		cfg, err := serverStarts(t, "--tsdb.retention.size", text)
		require.NoError(t, err)
		require.Equal(t, want, cfg.RetentionBytes, text)
	}
	for _, text := range []string{"500", "15d", "-1GiB", "80%"} {
		_, err := serverStarts(t, "--tsdb.retention.size="+text)
		require.ErrorContains(t, err, "want a size with a unit", text)
	}
}

func TestServerTakesValuesAsPeopleTypeThem(t *testing.T) {
	secret := yamlFile(t, "0123456789abcdefghijklmnopqrstuv\n")
	cfg, err := serverStarts(t, "--bootstrap-expect", "010", "--cluster-secret-file", secret, "--tsdb.block-duration=1d", "--write-quorum-timeout", "03s", "--max-request-bytes", "8 mib")
	require.NoError(t, err)
	require.Equal(t, 10, cfg.Expect)
	require.Equal(t, 24*time.Hour, cfg.BlockDuration)
	require.Equal(t, 3*time.Second, cfg.QuorumTimeout)
	require.EqualValues(t, 8<<20, cfg.MaxRequestBytes)

	t.Setenv("MUSTER_BOOTSTRAP_EXPECT", "010")
	t.Setenv("MUSTER_WRITE_QUORUM_TIMEOUT", "1_500ms")
	t.Setenv("MUSTER_INIT", "no")
	t.Setenv("MUSTER_ZONE", "a\r")
	t.Setenv("MUSTER_LOG_LEVEL", `"warn"`)
	app := Commands()
	rewriteVariables(app.Flags, app.Commands)
	cfg, err = serverStarts(t, "--cluster-secret-file", secret, "--memory-budget", "50%")
	require.NoError(t, err)
	require.Equal(t, 10, cfg.Expect)
	require.Equal(t, 1500*time.Millisecond, cfg.QuorumTimeout)
	require.InEpsilon(t, memlimit.Available(os.DirFS("/"))/2, cfg.MemoryBudget, 0.01)
	require.Equal(t, "a", cfg.Zone)
	require.NoError(t, os.Unsetenv("MUSTER_BOOTSTRAP_EXPECT"))

	const tracing = "type: OTLP\nconfig:\n  client_type: grpc\n  endpoint: 127.0.6.8:4317\n  "
	const bucket = "type: S3\nconfig:\n  endpoint: 127.0.6.9:9\n  bucket: b\n  access_key: 0123\n  secret_key: 0456\n  "
	for _, c := range []struct{ flag, text, says string }{
		{"--tracing.config-file", tracing + "timeout: 010s\n  sampler_type: traceidratiobased\n  sampler_param: 10%", ""},
		{"--tracing.config-file", tracing + "timeout: 10", "line 5: timeout 10: want a duration with its unit"},
		{"--tracing.config-file", tracing + "sampler_type: traceidratiobased\n  sampler_param: 10", "want a number from 0 to 1, or a percentage"},
		{"--objstore.config-file", bucket + "part_size: 64MiB\n  max_retries: 08\n  http_config: {idle_conn_timeout: 1_0s}", ""},
		{"--objstore.config-file", bucket + "part_size: 0.5", "line 7: part_size 0.5: want a whole number"},
		{"--objstore.config-file", bucket + "http_config:\n    idle_conn_timeout: 90", "line 8: idle_conn_timeout 90: want a duration with its unit"},
	} {
		cfg, err := serverStarts(t, c.flag, yamlFile(t, c.text))
		if c.says != "" {
			require.ErrorContains(t, err, c.says, c.text)
			continue
		}
		require.NoError(t, err, c.text)
		if cfg.Tracing != nil {
			require.Equal(t, 10*time.Second, cfg.Tracing.Config.Timeout)
		}
	}
}

func TestWrongValuesAreRefusedWithTheirName(t *testing.T) {
	for _, c := range []struct{ flag, value, says string }{
		{"--memory-budget", "150%", `--memory-budget "150%": want`},
		{"--max-request-bytes", "1.5", `--max-request-bytes "1.5": want a size`},
		{"--write-quorum-timeout", "-5s", "--write-quorum-timeout -5s: want"},
		{"--advertise-address", "http://127.0.0.1", `--advertise-address: invalid address "http://127.0.0.1"`},
		{"--advertise-address", "a,b", `--advertise-address: "a,b": want a single host`},
		{"--join", "http://127.0.0.1", `--join: invalid address "http://127.0.0.1"`},
		{"--join", "n1; n2:x", `--join: invalid address "n2:x"`},
		{"--init=perhaps", "", `--init "perhaps": want true or false`},
	} {
		args := []string{c.flag, c.value}
		_, err := serverStarts(t, args[:1+min(len(c.value), 1)]...)
		require.ErrorContains(t, err, c.says)
	}
	t.Setenv("MUSTER_WRITE_QUORUM_TIMEOUT", "5")
	_, err := serverStarts(t)
	require.ErrorContains(t, err, `MUSTER_WRITE_QUORUM_TIMEOUT "5": want a duration such as 30s or 5m`)
}

func TestFlagsTakeWordsAsPeoplePasteThem(t *testing.T) {
	cfg, err := serverStarts(t, "--zone", " a", "--advertise-address", "“127.0.0.1” ", "--tsdb.block-duration", "0.5d")
	require.NoError(t, err)
	require.Equal(t, "a", cfg.Zone)
	require.Equal(t, "127.0.0.1", cfg.Advertise)
	require.Equal(t, 12*time.Hour, cfg.BlockDuration)
}
