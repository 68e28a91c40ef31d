package cli

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestTheOnlyServerIsFound(t *testing.T) {
	const head = "Num       RefCount Protocol Flags    Type St Inode Path\n"
	const unnamed = "0000000013a7ef85: 00000003 00000000 00000000 0001 03  1087\n"
	socket := func(path string) string {
		return "00000000bcb9d083: 00000002 00000000 00010000 0001 01 5214051 " + path + "\n"
	}
	all := func(string) bool { return true }
	require.Empty(t, onlySocket(head+unnamed+socket("/run/other.sock")+socket("data/muster.sock"), all))
	require.Equal(t, "/my data/muster.sock", onlySocket(head+socket("/my data/muster.sock")+unnamed+socket("/my data/muster.sock"), all))
	two := head + socket("/a/muster.sock") + socket("/b/muster.sock")
	require.Empty(t, onlySocket(two, all), "which one is meant?")
	require.Equal(t, "/b/muster.sock", onlySocket(two, func(path string) bool { return path != "/a/muster.sock" }), "another user's")
}

// TestAServerIsFoundFromAnotherFolder looks up the server's socket in the real /proc/net/unix.
func TestAServerIsFoundFromAnotherFolder(t *testing.T) {
	dir, err := openServer(t, nil)
	require.NoError(t, err)
	table, err := os.ReadFile("/proc/net/unix")
	if err != nil {
		testkit.Missing(t, "the /proc of Linux: "+err.Error())
	}
	own := dir + "/muster.sock"
	require.Equal(t, own, onlySocket(string(table), func(path string) bool { return path == own }))
}
