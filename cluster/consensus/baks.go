package consensus

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"
)

// maxBackups is how many backups of discarded Raft directories a node keeps. Each is the size of a
// few snapshots and may contain old keys.
const maxBackups = 3

// bakNames matches the backup directories that a node may delete. Directories with other names
// belong to the operator.
var bakNames = regexp.MustCompile(`^raft\.bak-\d{8}T\d{6}Z$`)

// bakName returns the backup name for a Raft directory that is discarded at time now.
func bakName(now time.Time) string { return "raft.bak-" + now.UTC().Format("20060102T150405Z") }

// BakPath returns an unused path for the backup of a discarded Raft directory. If a backup from the
// same second exists, it advances the timestamp in the name.
func BakPath(dir string, now time.Time) string {
	for {
		path := filepath.Join(dir, bakName(now))
		if _, err := os.Lstat(path); err != nil {
			return path
		}
		now = now.Add(time.Second)
	}
}

// removeOldBackups removes all but the newest maxBackups backups of the Raft directory.
func removeOldBackups(dir string) error {
	entries, err := os.ReadDir(dir) // entries are sorted by name, and backup names sort by age
	if err != nil {
		return fmt.Errorf("list control state backups: %w", err)
	}
	var names []string
	for _, e := range entries {
		if e.IsDir() && bakNames.MatchString(e.Name()) {
			names = append(names, e.Name())
		}
	}
	slices.Sort(names)
	var errs []error
	for _, name := range names[:max(len(names)-maxBackups, 0)] {
		errs = append(errs, os.RemoveAll(filepath.Join(dir, name)))
	}
	return errors.Join(errs...)
}

// TidyBaks removes old backups of the Raft directory and logs a failure.
func (h *Host) TidyBaks() {
	if err := removeOldBackups(h.DataDir); err != nil {
		h.Log.Warn("cannot remove old control state backups; delete them manually", "dir", filepath.Join(h.DataDir, "raft.bak-*"), "err", err)
	}
}
