package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAlertmanagerFlags(t *testing.T) {
	cfg, _, err := readServerFlags(t, "--alertmanager.url", "http://a:9093", "--alertmanager.url", "https://me:secret@b/prefix/")
	require.NoError(t, err)
	require.Equal(t, "map[default:[http://a:9093/api/v2/alerts https://b/prefix/api/v2/alerts]]", fmt.Sprint(cfg.Alertmanagers))
	_, _, err = readServerFlags(t, "--alertmanager.url", "a:9093")
	require.ErrorContains(t, err, "--alertmanager.url: URL 1 is invalid")

	const text = "own:\r\n  alertmanagers: [{static_configs: [{targets: ['a:9093']}]}]\r\n"
	file := filepath.Join(t.TempDir(), "alertmanagers.yml")
	require.NoError(t, os.WriteFile(file, []byte("\ufeff"+text), 0o600))
	_, _, err = readServerFlags(t, "--alertmanager.config-file", file, "--alertmanager.url", "http://a")
	require.ErrorContains(t, err, "cannot be combined")
	cfg, _, err = readServerFlags(t, "--alertmanager.config-file", file)
	require.NoError(t, err)
	require.Equal(t, "map[own:[http://a:9093/api/v2/alerts]]", fmt.Sprint(cfg.Alertmanagers))

	require.NoError(t, os.WriteFile(file, []byte(text+"---\n"+text), 0o600))
	_, err = cfg.ReadAlertmanagers()
	require.ErrorContains(t, err, file+": line 3: a second YAML document")
}
