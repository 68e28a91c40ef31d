package tsdb

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func newContext(t testing.TB) (context.Context, context.CancelFunc) {
	t.Helper()
	return context.WithCancel(t.Context())
}

// The WAL or WBL segment is replaced with /dev/full, so that only writes to that file fail.
func TestFailedLogWriteFailsAppends(t *testing.T) {
	for _, log := range []string{walName, wblName} {
		t.Run(log, func(t *testing.T) {
			db := openDB(t)
			base := start.UnixMilli()
			want := []sample{{base - 1, -1}, {base, 1}}
			mustStore(t, db, series{metric("up"), want[1:]})
			mustStore(t, db, series{metric("up"), want[:1]})
			first := db.Status(acme).Opening
			repair := breakLog(t, filepath.Join(db.Path(acme), log))

			// The third sample is deferred until the first is committed, and goes to the
			// write-behind log.
			s := shareOf(series{metric("up"), []sample{{base + 1, 2}}}, series{metric("new"), []sample{{base - 2, 2}}},
				series{metric("up"), []sample{{base - 2, 2}}}, series{nil, []sample{{base, 1}}})
			out := make([]Outcome, 4)
			_, _, err := db.Append(t.Context(), acme, s, false, false, out)
			if err == nil {
				t.Fatal("no error")
			}
			if log == walName {
				expect(t, out[:3], Failed, Failed, Failed)
			} else { // the in-order samples are stored, because they do not use the broken write-behind log
				expect(t, out[:3], Stored, Stored, Failed)
			}
			contains(t, db, want)
			repair()

			// The tenant is opened again with all stored samples.
			testkit.Until(t, "writes succeed again", func() bool {
				_, _, err := db.Append(t.Context(), acme, s, false, false, out)
				return err == nil
			})
			expect(t, out, Stored, Stored, Stored, BadLabels)
			if db.Status(acme).Opening == first {
				t.Fatal("the torn log was written on")
			}
			contains(t, db, append(want, sample{base + 1, 2}, sample{base - 2, 2}))
		})
	}
}

// breakLog makes every write to the newest segment in dir fail, until the returned function is
// called.
func breakLog(t *testing.T, dir string) (repair func()) {
	t.Helper()
	full, err := unix.Open("/dev/full", unix.O_RDWR, 0)
	if err != nil {
		testkit.Missing(t, "/dev/full: "+err.Error())
	}
	defer unix.Close(full)
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		testkit.Missing(t, "/proc: "+err.Error())
	}
	var fds []int // list the segment's file descriptors before duplicating any, or the duplicates would be listed too
	for _, entry := range entries {
		target, err := os.Readlink("/proc/self/fd/" + entry.Name())
		if err != nil || filepath.Dir(target) != dir {
			continue
		}
		fd, err := strconv.Atoi(entry.Name())
		require.NoError(t, err)
		fds = append(fds, fd)
	}
	broken := map[int]int{} // maps each replaced descriptor to a duplicate of the original
	for _, fd := range fds {
		kept, err := unix.Dup(fd)
		if err == nil {
			err = unix.Dup3(full, fd, unix.O_CLOEXEC)
		}
		require.NoError(t, err)
		broken[fd] = kept
	}
	if len(broken) == 0 {
		t.Fatal("no segment is open")
	}
	return func() {
		for fd, kept := range broken {
			if err := errors.Join(unix.Dup3(kept, fd, unix.O_CLOEXEC), unix.Close(kept)); err != nil {
				t.Error(err)
			}
		}
	}
}

// contains asserts that all wanted samples are stored. Samples of failed appends may or
// may not be present.
func contains(t testing.TB, db *DB, want []sample) {
	t.Helper()
	have := map[sample]bool{}
	for _, s := range held(t, db, acme)[`{__name__="up"}`] {
		have[s] = true
	}
	for _, s := range want {
		if !have[s] {
			t.Fatalf("%v was stored, and is not held", s)
		}
	}
}
