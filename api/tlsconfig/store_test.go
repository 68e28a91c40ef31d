package tlsconfig

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/pki"
)

// Some editors save certificate files with a byte-order mark.
func TestCertificatesMayBeginWithAByteOrderMark(t *testing.T) {
	ca, err := pki.NewCA("own", time.Now())
	require.NoError(t, err)
	key, err := pki.NewKey()
	require.NoError(t, err)
	raw, err := pki.NewRequest(key, "n1")
	require.NoError(t, err)
	req, err := pki.ParseRequest(raw)
	require.NoError(t, err)
	chain, err := ca.Grant(req, pki.Grant{Identity: pki.Identity{Cluster: "own", Role: pki.RoleNode, Name: "n1"}}, time.Now())
	require.NoError(t, err)
	pem, err := key.PEM()
	require.NoError(t, err)
	dir := t.TempDir()
	keep := func(name string, text []byte) string {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, append([]byte("\xef\xbb\xbf"), text...), 0o600))
		return path
	}
	_, err = Store{Cert: keep("crt", chain), Key: keep("key", pem), ClientCA: keep("ca", ca.Bundle().Roots())}.files()
	require.NoError(t, err)
}
