//go:build integration

package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestShellCompletion runs the completion scripts in the shells that are installed.
func TestShellCompletion(t *testing.T) {
	script := func(shell string) string {
		var out strings.Builder
		require.Zero(t, Run(t.Context(), []string{"muster", "completion", shell}, &out, &out))
		return out.String()
	}
	bash := script("bash")
	for _, c := range [][2]string{
		{"muster clu", "cluster"},
		{"muster cluster st", "status"},
		{"muster -o json cluster st", "status"},
		{"muster ring create --write", "--write-quorum"},
		{"muster tenant token rev", "revoke"},
		{"muster completion f", "fish"},
	} {
		words := strings.Fields(c[0])
		ask := fmt.Sprintf("%s\nCOMP_WORDS=(%s); COMP_CWORD=%d; _muster; echo \"${COMPREPLY[@]}\"", bash, c[0], len(words)-1)
		out, err := exec.Command("bash", "-c", ask).CombinedOutput()
		require.NoError(t, err, "%s", out)
		require.Equal(t, c[1], strings.TrimSpace(string(out)), c[0])
	}
	require.Contains(t, script("zsh"), bash)
	fish := script("fish")
	for _, v := range completions("", Commands().Commands, nil) {
		if len(v.words) > 0 {
			require.Contains(t, fish, fmt.Sprintf("__muster_at \"%s\"", v.path))
		}
	}
	if _, err := exec.LookPath("fish"); err == nil {
		out, err := exec.Command("fish", "-c", fish).CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
}

// Command lines are visible to other users, so the browser's command line must not contain a
// secret.
func TestTheBrowserGetsTheAddressInAPrivateFile(t *testing.T) {
	dir := t.TempDir()
	pipe := filepath.Join(dir, "opened")
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	script := "#!/bin/sh\n{ echo \"$@\"; cat \"$1\"; stat -c %a \"$1\"; } >" + pipe + "\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "xdg-open"), []byte(script), 0o700))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	t.Setenv("HOME", dir)
	t.Setenv("DISPLAY", ":7")

	o := &browserOpener{}
	o.open("http://127.0.0.1:1/#once=SECRET")
	text, err := os.ReadFile(pipe)
	require.NoError(t, err)
	lines := strings.Split(string(text), "\n")
	require.Equal(t, o.file, lines[0])
	require.Contains(t, lines[1], "url=http://127.0.0.1:1/#once=SECRET\"")
	require.Equal(t, "600", lines[2])

	o.open("http://127.0.0.1:1/#once=NEXT") // the browser is opened only once; later URLs are only printed
	left, err := filepath.Glob(filepath.Join(dir, "muster-console-*"))
	require.NoError(t, err)
	require.Empty(t, left)
}
