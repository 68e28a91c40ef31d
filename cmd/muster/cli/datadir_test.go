package cli

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDataDirectoryOfANodeWinsOverAnEmptyOne(t *testing.T) {
	const missing, empty, used = "missing", "empty", "used"
	for _, tc := range []struct{ system, local, want string }{
		{missing, missing, "local"},
		{missing, used, "local"},
		{empty, missing, "system"},
		{empty, empty, "system"},
		{empty, used, "local"},
		{used, missing, "system"},
		{used, used, "system"},
	} {
		t.Run(tc.system+" and "+tc.local, func(t *testing.T) {
			t.Chdir(t.TempDir())
			for name, is := range map[string]string{"system": tc.system, "local": tc.local} {
				if is != missing {
					require.NoError(t, os.Mkdir(name, 0o700))
				}
				if is == used {
					require.NoError(t, os.WriteFile(filepath.Join(name, "store_id"), nil, 0o600))
				}
			}
			require.Equal(t, tc.want, chooseDataDir("system", "local"))

			var logged bytes.Buffer
			logDataDir(slog.New(slog.NewTextHandler(&logged, nil)), "system", "local")
			if tc.system != missing && tc.local == used {
				require.Contains(t, logged.String(), "used="+tc.want)
			} else {
				require.Empty(t, logged.String())
			}
		})
	}
}

func TestPrometheusDataIsNotTakenForANodes(t *testing.T) {
	dir := t.TempDir()
	require.False(t, mayBeDataDir(filepath.Join(dir, "missing")))
	require.True(t, mayBeDataDir(dir), "a node may be starting in it")
	require.NoError(t, os.Mkdir(filepath.Join(dir, "wal"), 0o700))
	require.False(t, mayBeDataDir(dir))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "store_id"), nil, 0o600))
	require.True(t, mayBeDataDir(dir))
}
