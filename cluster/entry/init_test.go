package entry

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/certs"
	"github.com/muster-metrics/muster/cluster/pki"
)

func TestTheCAsKeyIsNotSavedWithoutItsCertificate(t *testing.T) {
	path := t.TempDir()
	dir, err := pki.OpenDir(path)
	require.NoError(t, err)
	ca, err := pki.NewCA(strings.Repeat("a", 32), time.Now())
	require.NoError(t, err)
	f := &Formation{Certs: &certs.Keeper{Dir: dir}}
	certificate, key := filepath.Join(path, "ca.pem"), filepath.Join(path, "ca.key")

	require.NoError(t, os.Mkdir(certificate, 0o700))
	require.Error(t, f.SaveCA(ca))
	require.NoFileExists(t, key)

	require.NoError(t, os.Remove(certificate))
	require.NoError(t, f.SaveCA(ca))
	require.FileExists(t, key)
}
