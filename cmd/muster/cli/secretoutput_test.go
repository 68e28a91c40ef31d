package cli

import (
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

// redirected returns an output file with the given mode.
func redirected(t *testing.T, mode fs.FileMode) *os.File {
	t.Helper()
	f, err := os.Create(filepath.Join(t.TempDir(), "out"))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.Close()) })
	require.NoError(t, f.Chmod(mode))
	return f
}

func modeOf(t *testing.T, f *os.File) fs.FileMode {
	t.Helper()
	info, err := f.Stat()
	require.NoError(t, err)
	return info.Mode().Perm()
}

// tokenServer returns the data directory of a mock node that responds to every request with new tokens.
func tokenServer(t *testing.T, onRequest func()) string {
	t.Helper()
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		onRequest()
		io.WriteString(w, `{"token": "s3cret", "join_tokens": ["s3cret"]}`)
	}))
	dir, err := os.MkdirTemp("", "node") // the path of a socket must be short
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	require.NoError(t, s.Listener.Close())
	s.Listener, err = net.Listen("unix", filepath.Join(dir, server.SocketName))
	require.NoError(t, err)
	s.Start()
	t.Cleanup(s.Close)
	return dir
}

func TestARedirectedSecretIsPrivate(t *testing.T) {
	dir := tokenServer(t, func() {})
	for command, want := range map[string]fs.FileMode{
		"cluster init":                     0o600,
		"secret new":                       0o600,
		"tenant token create a":            0o600,
		"tenant token rotate a old":        0o600,
		"token create --role admin":        0o600,
		"token create --role node":         0o600,
		"tenant token create a --dry-run":  0o664,
		"tenant token list a":              0o664,
		"token create --role admin --help": 0o664,
		"version":                          0o664,
	} {
		for _, format := range []string{"", "-o json "} {
			f := redirected(t, 0o664)
			var messages strings.Builder
			code := Run(t.Context(), strings.Fields("muster --data-dir "+dir+" "+format+command), f, &messages)
			require.Zero(t, code, "%s: %s", command, &messages)
			require.Equal(t, want, modeOf(t, f), format+command)
		}
	}
}

func TestSecretCommandsExist(t *testing.T) {
	for _, path := range secretCommands {
		words := strings.Fields(path)
		command := Commands().Command(words[0])
		for _, word := range words[1:] {
			require.NotNil(t, command, path)
			command = command.Command(word)
		}
		require.NotNil(t, command, path)
	}
}

// foreignFile is a file of another user and group.
type foreignFile struct{ *os.File }

func (foreignFile) Chmod(fs.FileMode) error { return syscall.EPERM }

func (f foreignFile) Stat() (fs.FileInfo, error) {
	info, err := f.File.Stat()
	if err == nil {
		info.Sys().(*syscall.Stat_t).Gid = uint32(os.Getegid() + 1)
	}
	return info, err
}

func TestNoTokenIsCreatedForAFileThatStaysReadable(t *testing.T) {
	dir := tokenServer(t, func() { t.Error("the node got a request") })
	var messages strings.Builder
	code := Run(t.Context(), strings.Fields("muster --data-dir "+dir+" tenant token create a"), foreignFile{redirected(t, 0o644)}, &messages)
	require.Equal(t, exitFailed, code)
	require.Contains(t, messages.String(), "umask 077")
}

func TestAFileThatWasPreparedForAGroupKeepsItsMode(t *testing.T) {
	require.NoError(t, makePrivate(foreignFile{redirected(t, 0o640)}))
	own := redirected(t, 0o640)
	require.NoError(t, own.Chown(-1, os.Getegid()))
	require.NoError(t, makePrivate(own))
	require.Equal(t, fs.FileMode(0o600), modeOf(t, own))
}
