//go:build integration

package datadir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestRootDoesNotTakeOverTheDataDirectoryOfAService(t *testing.T) {
	if os.Geteuid() != 0 {
		testkit.Missing(t, "root")
	}
	const service = 65534
	path := t.TempDir()
	require.NoError(t, os.Chown(path, service, service))
	d, err := openDir(path)
	require.NoError(t, err, "an empty volume may belong to anybody")
	require.NoError(t, d.SaveAddresses(struct{}{}))
	d.Close()

	require.NoError(t, os.Chown(filepath.Join(path, "store_id"), service, service))
	d, err = openDir(path)
	require.NoError(t, err, "root has run the node last")
	d.Close()

	require.NoError(t, os.Chown(filepath.Join(path, "addresses.json"), service, service))
	before, err := filepath.Glob(filepath.Join(path, "*"))
	require.NoError(t, err)
	_, err = openDir(path)
	require.ErrorContains(t, err, "systemctl start muster")
	after, err := filepath.Glob(filepath.Join(path, "*"))
	require.NoError(t, err)
	require.Equal(t, before, after)
}
