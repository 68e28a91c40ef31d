//go:build integration

package cli

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// oneDemo serializes the tests that run the demo, whose nodes listen on the default ports.
var oneDemo sync.Mutex

// TestTheDemoGoesOnWhileANodeHangs sends SIGSTOP to n1, the node that the console tries first.
func TestTheDemoGoesOnWhileANodeHangs(t *testing.T) {
	t.Parallel()
	bin, err := built()
	require.NoError(t, err)
	oneDemo.Lock()
	defer oneDemo.Unlock()
	cmd := exec.Command(bin, "demo")
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	defer func() {
		_ = cmd.Process.Signal(os.Interrupt)
		_, _ = io.Copy(io.Discard, out)
		require.NoError(t, cmd.Wait())
	}()
	var address string
	for lines := bufio.NewScanner(out); address == "" && lines.Scan(); {
		if _, found, ok := strings.Cut(lines.Text(), "Open the console in a browser:"); ok {
			address = strings.TrimSpace(found)
		}
	}
	console, once, ok := strings.Cut(address, "/#once=")
	require.True(t, ok, "the demo prints no address of a console: %q", address)
	window, err := fleet.Ask(t.Context(), http.DefaultClient, http.MethodPost, console+"/console/session", nil, []byte(`{"once": "`+once+`"}`))
	require.NoError(t, err)
	var session struct{ Token string }
	require.NoError(t, json.Unmarshal(window.Body, &session))
	status := func() (st fleet.Status) {
		a, err := fleet.Ask(t.Context(), http.DefaultClient, http.MethodGet, console+"/api/v1/cluster/status", map[string]string{"Authorization": "Bearer " + session.Token}, nil)
		require.NoError(t, err)
		if a.Status == http.StatusOK { // any other status means that there is currently no leader
			require.NoError(t, json.Unmarshal(a.Body, &st))
		}
		return st
	}
	require.Len(t, status().Nodes, 3)
	n1 := childNamed(t, cmd.Process.Pid, "n1")
	require.NoError(t, syscall.Kill(n1, syscall.SIGSTOP))
	defer func() { _ = syscall.Kill(n1, syscall.SIGCONT) }()
	// Wait until all threads of n1 have stopped. Until then, n1 may accept a request and never
	// respond.
	require.Eventually(t, func() bool {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", n1))
		for _, file := range threads {
			if text, err := os.ReadFile(file); err == nil && !strings.Contains(string(text), "\nState:\tT") {
				return false
			}
		}
		return true
	}, time.Minute, pollInterval, "n1 has stopped")
	require.Eventually(t, func() bool {
		st := status()
		return len(st.Nodes) == 3 && !st.Healthy && st.Leader != "n1"
	}, time.Minute, pollInterval, "another node says how the cluster is")
}

// childNamed returns the PID of the named node's server process, which must be a child of parent.
func childNamed(t *testing.T, parent int, name string) int {
	t.Helper()
	all, err := filepath.Glob("/proc/[0-9]*/cmdline")
	require.NoError(t, err)
	for _, file := range all {
		command, _ := os.ReadFile(file) // the process may have exited
		status, _ := os.ReadFile(filepath.Join(filepath.Dir(file), "status"))
		if strings.Contains(string(command), "--node-name\x00"+name+"\x00") && strings.Contains(string(status), fmt.Sprintf("\nPPid:\t%d\n", parent)) {
			var pid int
			_, err := fmt.Sscanf(file, "/proc/%d/", &pid)
			require.NoError(t, err)
			return pid
		}
	}
	t.Fatalf("no process of node %s", name)
	return 0
}
