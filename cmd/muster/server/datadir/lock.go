package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// LockOwner describes the process that has a data directory open. The file `lock` holds its process
// ID, start time and command, one per line. The text is informational: only the kernel's lock on
// the file counts, so text left by a killed process is harmless.
type LockOwner struct {
	PID     int
	Since   time.Time
	Command string
}

// String returns the content of the lock file.
func (h LockOwner) String() string {
	return fmt.Sprintf("%d\n%s\n%s\n", h.PID, h.Since.UTC().Format(time.RFC3339), h.Command)
}

// parseLockOwner parses the output of LockOwner.String. Missing fields stay zero.
func parseLockOwner(text string) (h LockOwner) {
	lines := append(strings.Split(text, "\n"), "", "", "")
	h.PID, _ = strconv.Atoi(strings.TrimSpace(lines[0]))
	h.Since, _ = time.Parse(time.RFC3339, lines[1])
	h.Command = lines[2]
	return h
}

// commandName returns the program name and its subcommand. Flags are omitted because they may
// contain bucket credentials.
func commandName(argv []string) string {
	name := filepath.Base(argv[0])
	if len(argv) > 1 && !strings.HasPrefix(argv[1], "-") {
		name += " " + argv[1]
	}
	return name
}

// lockDir locks the directory for this process until unlockDir is called.
func lockDir(path string) (*os.File, error) {
	lock, err := os.OpenFile(filepath.Join(path, "lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		text, _ := os.ReadFile(lock.Name())
		lock.Close()
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return nil, fmt.Errorf("lock %s: %w (network file systems may not support locks; put the data directory on a local disk)", lock.Name(), err)
		}
		return nil, &InUseError{path, parseLockOwner(string(text)), err}
	}
	me := LockOwner{os.Getpid(), time.Now(), commandName(os.Args)}
	_, err = lock.WriteString(me.String())
	if err := errors.Join(lock.Truncate(int64(len(me.String()))), err); err != nil {
		lock.Close()
		return nil, fmt.Errorf("data directory: %w", err)
	}
	return lock, nil
}

// unlockDir releases the lock and closes the lock file. Closing alone is not enough: a child
// process between fork and exec has a copy of the descriptor, which would keep the lock.
func unlockDir(lock *os.File) {
	_ = unix.Flock(int(lock.Fd()), unix.LOCK_UN)
	lock.Close()
}

// InUseError is returned when another process has locked the data directory.
type InUseError struct {
	Path  string
	Owner LockOwner // process that holds the lock; unknown fields are zero
	cause error
}

func (e *InUseError) Error() string {
	text := fmt.Sprintf("data directory %s is in use by ", e.Path)
	switch {
	case e.Owner.PID == 0:
		return text + "another process"
	case e.Owner.Command == "":
		return text + fmt.Sprintf("process %d", e.Owner.PID)
	}
	return text + fmt.Sprintf("process %d (%s)", e.Owner.PID, e.Owner.Command)
}

func (e *InUseError) Unwrap() error { return e.cause }
