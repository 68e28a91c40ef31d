//go:build integration

package e2e

import (
	"net"
	"os/exec"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestDemoAndSelftestNeedOnlyOneLoopbackAddress simulates macOS, where 127.0.0.2 does not exist.
func TestDemoAndSelftestNeedOnlyOneLoopbackAddress(t *testing.T) {
	t.Parallel()
	bin, err := built()
	require.NoError(t, err)
	// The OS thread is never unlocked, so it exits with the test and no other goroutine runs in its
	// new network namespace.
	runtime.LockOSThread()
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		testkit.Missing(t, "a network namespace: "+err.Error())
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	require.NoError(t, err)
	defer unix.Close(fd)
	lo, err := unix.NewIfreq("lo")
	require.NoError(t, err)
	lo.SetUint16(unix.IFF_UP)
	require.NoError(t, unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, lo))
	require.NoError(t, lo.SetInet4Addr([]byte{255, 255, 255, 255}))
	require.NoError(t, unix.IoctlIfreq(fd, unix.SIOCSIFNETMASK, lo))
	_, err = net.Listen("tcp", "127.0.0.2:0")
	require.ErrorIs(t, err, unix.EADDRNOTAVAIL)

	out, err := exec.Command(bin, "demo", "--duration", "15s").CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "every node counts 3 series of up")
	out, err = exec.Command(bin, "selftest").CombinedOutput()
	require.NoError(t, err, "%s", out)
}
