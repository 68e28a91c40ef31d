package cli

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// TestMain removes the variables that configure other packages' tests, because commands warn about them.
func TestMain(m *testing.M) {
	for _, pair := range os.Environ() {
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "MUSTER_") {
			_ = os.Unsetenv(name)
		}
	}
	m.Run()
}

// golden compares a text with testdata/NAME.golden.
func golden(t *testing.T, name, text string) {
	t.Helper()
	path := filepath.Join("testdata", name+".golden")
	if *update {
		require.NoError(t, os.WriteFile(path, []byte(text), 0o644))
	}
	want, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, string(want), text, "if the change is intended, run the test with -update")
}

// openServer opens the ports and the socket of a node until the test ends, and returns its data directory.
func openServer(t *testing.T, change func(*server.Config)) (string, error) {
	t.Helper()
	dir, err := os.MkdirTemp("", "node") // the path of a socket must be short
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	cfg, err := serverStarts(t, "--advertise-address", "127.0.0.1")
	require.NoError(t, err)
	cfg.DataDir = dir
	if change != nil {
		change(&cfg)
	}
	n, err := server.New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, n.Close()) })
	return dir, n.Open(t.Context())
}
