package e2e

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// These are the only tests in `make test` that run the real binary.

func TestThreeProcessesKeepSamplesOverAKill(t *testing.T) {
	testkit.Story(t)
	t.Parallel()
	const series = 100
	b := emptyBed(t, 1)
	binary, err := built()
	require.NoError(t, err)
	f, err := fleet.Start(t.Context(), fleet.Config{Binary: binary, Dir: b.dir, Nodes: 3, Factor: 3})
	require.NoError(t, err)
	defer f.Stop()
	writeURL, err := url.Parse(f.Nodes[1].WriteURL())
	require.NoError(t, err)
	b.nodes[0].cfg.Write = writeURL.Host
	now := time.Now().Truncate(time.Second)
	readBack := func(n *fleet.Node) {
		var samples int64
		testkit.Eventually(t, n.Name+" returns a complete result", func() (err error) {
			samples, err = n.Sum(t.Context(), "a", "sum(count_over_time(m[1h]))", now)
			return err
		})
		require.EqualValues(t, 2*series, samples, n.Name)
	}
	b.write(0, "a", batch("m", series, now.UnixMilli()-1)...)
	f.Nodes[0].Kill()
	b.write(0, "a", batch("m", series, now.UnixMilli())...)
	readBack(f.Nodes[2])
	require.NoError(t, f.Nodes[0].Start(t.Context()))
	readBack(f.Nodes[0])
}

func TestTheProgramKeepsSamplesOverARestart(t *testing.T) {
	testkit.Story(t)
	t.Parallel()
	b := emptyBed(t, 1)
	binary, err := built()
	require.NoError(t, err)
	cfg := &b.nodes[0].cfg
	muster := func(args ...string) (out string) {
		t.Helper()
		testkit.Eventually(t, "muster "+args[0]+" succeeds", func() error {
			raw, err := exec.CommandContext(t.Context(), binary, append(args, "--data-dir", cfg.DataDir)...).CombinedOutput()
			out = string(raw)
			if err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		})
		return out
	}
	serve := func(while func()) {
		t.Helper()
		log, err := os.Create(filepath.Join(b.dir, "log"))
		require.NoError(t, err)
		defer log.Close()
		ctx, kill := context.WithTimeout(t.Context(), 4*testkit.Patience)
		defer kill()
		node := exec.CommandContext(ctx, binary, "server", "--data-dir", cfg.DataDir, "--node-name", cfg.Name, "--advertise-address", cfg.Advertise,
			"--remote-write.address", cfg.Write, "--http.address", cfg.HTTP, "--grpc.address", cfg.GRPC, "--peer.address", cfg.Peer)
		node.Stderr = log
		require.NoError(t, node.Start())
		defer func() {
			if t.Failed() {
				kill()
				_ = node.Wait()
				t.Log(readText(t, log.Name()))
			}
		}()
		while()
		require.NoError(t, node.Process.Signal(syscall.SIGTERM))
		require.NoError(t, node.Wait())
	}
	// Use fixed ports, so that the test can reach the process. They are outside the ephemeral port
	// range.
	cfg.Write, cfg.Peer = cfg.Advertise+":29291", cfg.Advertise+":29391"
	now := time.Now().Unix()
	count := func() {
		require.Equal(t, "{}  10\n", muster("query", "-t", "a", "--time", fmt.Sprint(now), "count(m)"))
	}
	serve(func() {
		muster("cluster", "init", "--replication-factor", "1", "--tenant-auth", "header", "--if-not-exists")
		b.write(0, "a", batch("m", 10, now*1000)...)
		count()
	})
	serve(count)
}
