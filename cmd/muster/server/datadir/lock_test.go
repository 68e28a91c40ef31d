package datadir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"golang.org/x/sys/unix"
)

func TestALockedDataDirNamesItsOwner(t *testing.T) {
	dir := t.TempDir()
	// A lock file left by a killed process does not block startup.
	require.NoError(t, os.WriteFile(filepath.Join(dir, "lock"), []byte("4242\nthen\n"), 0o600))
	f, err := openDir(dir)
	require.NoError(t, err)
	_, err = openDir(dir)
	var in *InUseError
	require.ErrorAs(t, err, &in)
	require.Equal(t, dir, in.Path)
	require.Equal(t, os.Getpid(), in.Owner.PID)
	require.WithinDuration(t, time.Now(), in.Owner.Since, time.Minute)
	f.Close()
	f, err = openDir(dir)
	require.NoError(t, err, "it is free again")
	f.Close()

	at := time.Date(2026, 11, 22, 15, 0, 0, 0, time.UTC)
	in = &InUseError{Path: "/var/lib/muster", Owner: LockOwner{4242, at, "muster server"}}
	require.Equal(t, "data directory /var/lib/muster is in use by process 4242 (muster server)", in.Error())
	require.Equal(t, LockOwner{4242, at, "muster server"}, parseLockOwner(LockOwner{4242, at, "muster server"}.String()))
	require.Equal(t, LockOwner{PID: 17}, parseLockOwner("17\n"), "lock file of an earlier release")
	require.Equal(t, "data directory d is in use by another process", (&InUseError{Path: "d"}).Error())
	require.Equal(t, "muster server", commandName([]string{"/usr/bin/muster", "server", "--objstore.config", "secret"}))
	require.False(t, strings.Contains(commandName([]string{"muster", "--objstore.config=secret"}), "secret"))
}

// Between fork and exec, a child process has a copy of each file descriptor, including that of the
// lock file. Close must release the lock anyway.
func TestCloseReleasesTheLockWhileAChildProcessStarts(t *testing.T) {
	path := t.TempDir()
	d, err := openDir(path)
	if err != nil {
		t.Fatal(err)
	}
	inherited, err := unix.Dup(int(d.lock.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(inherited)
	d.Close()
	if d, err = openDir(path); err != nil {
		t.Fatal(err)
	}
	d.Close()
}
