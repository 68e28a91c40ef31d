//go:build integration

package e2e

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// loggingProcess starts a node process that logs to a pipe, and initializes a single-node cluster.
func loggingProcess(t *testing.T) (b *bed, node *exec.Cmd, read, write *os.File) {
	t.Helper()
	binary, err := built()
	require.NoError(t, err)
	read, write, err = os.Pipe()
	require.NoError(t, err)
	b = emptyBed(t, 1)
	cfg := b.nodes[0].cfg
	node = exec.Command(binary, "server", "--data-dir", cfg.DataDir, "--node-name", cfg.Name, "--advertise-address", cfg.Advertise,
		"--remote-write.address", cfg.Write, "--http.address", cfg.HTTP, "--grpc.address", cfg.GRPC, "--peer.address", cfg.Peer)
	node.Stderr = write
	require.NoError(t, node.Start())
	t.Cleanup(func() { node.Process.Kill(); node.Wait(); read.Close(); write.Close() })
	testkit.Eventually(b.t, "the node is a cluster", func() error {
		if _, msg, code := b.try(0, "cluster", "init", "--replication-factor", "1", "--if-not-exists"); code != 0 {
			return errors.New(msg)
		}
		return nil
	})
	return b, node, read, write
}

func TestOnlySIGTERMAndSIGINTStopANode(t *testing.T) {
	t.Parallel()
	b, node, log, _ := loggingProcess(t)
	require.NoError(t, log.SetReadDeadline(time.Now().Add(testkit.Patience)))
	lines := bufio.NewScanner(log)
	for _, c := range []struct {
		signal syscall.Signal
		logs   string
	}{{syscall.SIGHUP, "configuration reloaded"}, {syscall.SIGQUIT, "goroutine profile"}, {syscall.SIGUSR1, ""}, {syscall.SIGPIPE, ""}} {
		require.NoError(t, node.Process.Signal(c.signal))
		for !strings.Contains(lines.Text(), c.logs) {
			require.True(t, lines.Scan(), "%v was not logged: %v", c.signal, lines.Err())
		}
	}
	require.NoError(t, log.Close()) // the node's next log line raises SIGPIPE
	b.cli(0, "tenant", "create", "logged")
	b.cli(0, "tenant", "create", "after")
	require.NoError(t, node.Process.Signal(syscall.SIGTERM))
	require.NoError(t, node.Wait())
}

func TestAStalledLogStopsNothing(t *testing.T) {
	t.Parallel()
	b, node, _, log := loggingProcess(t)
	go log.Write(make([]byte, 4<<20)) // fill the pipe, which has no reader
	for i := range 20 {
		b.cli(0, "tenant", "create", fmt.Sprint("t", i))
	}
	b.cli(0, "query", "-t", "t0", "up")
	require.NoError(t, node.Process.Signal(syscall.SIGTERM))
	require.NoError(t, node.Wait())
}
