//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// oneDemo serializes the tests that run the demo, whose nodes listen on the default ports.
var oneDemo sync.Mutex

// runningDemo is a process of `muster demo`.
type runningDemo struct {
	t      *testing.T
	cmd    *exec.Cmd
	output string // file with the demo's output
}

// startDemo starts the demo, which runs until the test ends.
func startDemo(t *testing.T) runningDemo {
	bin, err := built()
	require.NoError(t, err)
	oneDemo.Lock()
	t.Cleanup(oneDemo.Unlock)
	d := runningDemo{t, exec.Command(bin, "demo"), filepath.Join(t.TempDir(), "output")}
	out, err := os.Create(d.output)
	require.NoError(t, err)
	defer out.Close()
	d.cmd.Stdout, d.cmd.Stderr = out, out
	require.NoError(t, d.cmd.Start())
	t.Cleanup(func() {
		_ = d.cmd.Process.Signal(os.Interrupt)
		require.NoError(t, d.cmd.Wait())
		t.Log(readText(t, d.output))
	})
	return d
}

// prints waits until the demo's output matches a pattern, and returns the last group of the match.
func (d runningDemo) prints(pattern string) string {
	d.t.Helper()
	var match []string
	require.Eventually(d.t, func() bool {
		text, _ := os.ReadFile(d.output)
		match = regexp.MustCompile(pattern).FindStringSubmatch(string(text))
		return match != nil
	}, 5*time.Minute, pollInterval, "the demo prints %s", pattern)
	return match[len(match)-1]
}

// TestTheDemoShowsAFailureAndItsRepair follows the demo's instructions, with its console in a browser.
func TestTheDemoShowsAFailureAndItsRepair(t *testing.T) {
	t.Parallel()
	d := startDemo(t)
	d.prints("HEALTHY, with failure tolerance 1")
	shell := func(command string) string {
		out, err := exec.Command("sh", "-c", command).CombinedOutput()
		require.NoError(t, err, "%s: %s", command, out)
		return string(out)
	}
	console := browse(t, d.prints(`Open the console in a browser: +(\S+)\n`))
	console.sees("verdict", "Any one node may fail now")
	console.goTo("rules")
	console.sees("rule-group", "on n3")
	console.click("open-group")
	console.sees("rule", "job:up:sum")
	console.goTo("query?tenant=tenant-a&show=table&expr=" + url.QueryEscape(fmt.Sprintf("4242 + count(timestamp(demo_temperature_celsius) > %d)", time.Now().Unix()-1)))
	console.until("the history continues in its three series", func() bool {
		console.click("run")
		return strings.Contains(console.texts("results"), "4245")
	})
	console.goTo("")

	shell(d.prints(`(kill -9 \d+) `))
	killed := time.Now()
	d.prints("the writer of tenant-b has failed over from n3 to n")
	muster := d.prints(`(\S+ --data-dir \S+) cluster status`)
	testkit.Eventually(t, "every tenant has new samples", func() error {
		query := fmt.Sprintf("count(count by (tenant_id) (timestamp(up) > %d))", killed.Unix()+1)
		out, err := exec.Command("sh", "-c", muster+" query --all-tenants -o json '"+query+"'").Output()
		if tenants, _ := fleet.SumOf(out); tenants != 3 {
			return fmt.Errorf("%s: %w", out, err)
		}
		return nil
	})
	console.sees("verdict", "n3 has not responded")
	console.sees("command", "kill -USR1")
	require.NotContains(t, console.texts("command"), "systemctl")
	console.goTo("moves")
	console.sees("repairs", "n3")
	testkit.Eventually(t, "the recording rule continues without a gap", func() error {
		query := fmt.Sprintf("count_over_time(job:up:sum[25s] @ %d)", killed.Unix()+20)
		out, err := exec.Command("sh", "-c", muster+" query -t tenant-a -o json '"+query+"'").Output()
		if samples, _ := fleet.SumOf(out); samples != 5 {
			return fmt.Errorf("%s: %w", out, err)
		}
		return nil
	})

	shell(d.prints(`n3 is down. Start it again with: (.*)\n`))
	pid, err := strconv.Atoi(d.prints(`n3 is running again, as process (\d+)\n`))
	require.NoError(t, err)
	require.Equal(t, childNamed(t, d.cmd.Process.Pid, "n3"), pid, "the demo stops only its own children")
	d.prints("the repair of n3 has ended")
	console.until("the console shows no repair", func() bool {
		return strings.Contains(evaluate[string](console, "document.body.innerText"), "no node is missing samples")
	})
}

// TestTheDemoGoesOnWhileANodeHangs sends SIGSTOP to n1, the node that the console tries first.
func TestTheDemoGoesOnWhileANodeHangs(t *testing.T) {
	t.Parallel()
	d := startDemo(t)
	address := d.prints(`Open the console in a browser: +(\S+)\n`)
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
	n1 := childNamed(t, d.cmd.Process.Pid, "n1")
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
