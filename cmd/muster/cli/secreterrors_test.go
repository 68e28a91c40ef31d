package cli

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMistakesDoNotPrintTheirSecrets(t *testing.T) {
	file := func(text string) string {
		path := filepath.Join(t.TempDir(), "file")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	server := func(flags ...string) []string {
		return append([]string{
			"server", "--data-dir", t.TempDir(), "--advertise-address", "127.0.0.1", "--remote-write.address", "127.0.0.1:0",
			"--http.address", "127.0.0.1:0", "--grpc.address", "127.0.0.1:0", "--peer.address", "127.0.0.1:0",
		}, flags...)
	}
	for _, args := range [][]string{
		{"--server", "ftp://me:hunter2@127.0.0.1", "cluster", "status"},
		{"--server=https://me:hunter2/x@127.0.0.1", "cluster", "status"},
		{"--server", "https://127.0.0.1:1", "--token-file", "MUSTER1.ca.id.hunter2", "cluster", "status"},
		server("--store-gateway.address", "me:hunter2@127.0.0.1:1"),
		server("--objstore.config", "{type: S3, config: {secret_key:hunter2}}"),
		server("--objstore.config-file", file("type: S3\nconfig:\n  secret_key: *hunter2")),
		server("--objstore.config-file", file("type: S3\nconfig:\n  endpoint: http://me:hunter2@127.0.0.1")),
		server("--tracing.config-file", file("type: OTLP\nconfig:\n  headers: hunter2-and-more")),
		server("--tracing.config-file", file("{type: OTLP, config: {client_type: http, endpoint: 'ftp://me:hunter2@127.0.0.1'}}")),
		server("--alertmanager.config-file", file("default: {alertmanagers: [{authorization: hunter2-and-more}]}")),
		server("--alertmanager.config-file", file("default: {alertmanagers: [{proxy_url: 'http://me:hunter2/x@127.0.0.1'}]}")),
	} {
		for _, format := range []string{"text", "json"} {
			var messages strings.Builder
			require.NotZero(t, Run(t.Context(), append([]string{"muster", "-o", format}, args...), io.Discard, &messages), args)
			require.Contains(t, messages.String(), "xxxxx", args)
			require.NotContains(t, messages.String(), "hunter2", args)
		}
	}
}

func TestALibraryCannotLogASignature(t *testing.T) {
	var out bytes.Buffer
	log := slog.New(slog.NewJSONHandler(&out, &slog.HandlerOptions{ReplaceAttr: cleanLogField}))
	log.Warn("get http://h/?sig=hunter2", "err", errors.New("http://me:hunter2@h"), "names", []string{"a"})
	require.Contains(t, out.String(), `"msg":"get http://h/?sig=xxxxx","err":"http://xxxxx@h","names":["a"]}`)
}
