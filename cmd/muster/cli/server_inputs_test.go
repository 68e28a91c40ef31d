package cli

import (
	"bytes"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

func TestAnAdvertisedAddressIsUsedAsWrittenOrRefused(t *testing.T) {
	for text, want := range map[string][2]string{
		"[::1]": {"::1"}, "::1": {"::1"}, "[::1]:29391": {"::1", "29391"}, "n1.example:29391": {"n1.example", "29391"},
		"127.0.0.1:0": {"127.0.0.1"}, "127.0.0.1:19291": {"127.0.0.1"},
	} {
		cfg, _, err := readServerFlags(t, "--advertise-address", text)
		require.NoError(t, err, text)
		require.Equal(t, want, [2]string{cfg.Advertise, cfg.AdvertisePort}, text)
	}
	for _, text := range []string{"[::1", "[[::1]]", "[n1]", "n1:http", "n1:70000", "n1:1:2", "me@n1"} {
		_, _, err := readServerFlags(t, "--advertise-address", text)
		require.ErrorContains(t, err, "--advertise-address", text)
	}
}

func TestUnknownVariablesGetAWarning(t *testing.T) {
	t.Setenv("MUSTER_ZONE", "a")
	t.Setenv("MUSTER_NODE_NAM", "secret")
	t.Setenv("MUSTER_PORT_19291_TCP", "set by Kubernetes")
	_, log, err := readServerFlags(t)
	require.NoError(t, err)
	require.Contains(t, log, "variable=MUSTER_NODE_NAM similar=MUSTER_NODE_NAME")
	for _, text := range []string{"secret", "variable=MUSTER_ZONE", "MUSTER_PORT"} {
		require.NotContains(t, log, text)
	}
}

// readServerFlags parses the flags of `muster server` and returns the configuration and the log
// output.
func readServerFlags(t *testing.T, args ...string) (cfg server.Config, log string, err error) {
	out := &bytes.Buffer{}
	app := newApp(stdio{out, out})
	app.Command("server").Action = func(c *cli.Context) (err error) {
		cfg, err = ServerConfig(c, slog.New(slog.NewTextHandler(out, nil)))
		return err
	}
	err = app.RunContext(t.Context(), append([]string{"muster", "--data-dir", t.TempDir(), "server"}, args...))
	return cfg, out.String(), err
}
