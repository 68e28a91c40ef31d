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

// keptBaks is how many raft directories that were given up a node keeps: each is
// some snapshots large, and may hold old keys.
const keptBaks = 3

// bakNames matches the folders that a node may delete; one of another name is
// somebody's own.
var bakNames = regexp.MustCompile(`^raft\.bak-\d{8}T\d{6}Z$`)

// bakName is the name that a raft directory gets when it is given up.
func bakName(now time.Time) string { return "raft.bak-" + now.UTC().Format("20060102T150405Z") }

// BakPath is where to move a raft directory that is given up now. A name that is taken,
// by one of the same second, is left alone.
func BakPath(dir string, now time.Time) string {
	for {
		path := filepath.Join(dir, bakName(now))
		if _, err := os.Lstat(path); err != nil {
			return path
		}
		now = now.Add(time.Second)
	}
}

// dropOldBaks removes all but the newest raft directories that were given up.
func dropOldBaks(dir string) error {
	entries, err := os.ReadDir(dir) // by name, and so by age
	if err != nil {
		return fmt.Errorf("look for control state that was kept: %w", err)
	}
	var names []string
	for _, e := range entries {
		if e.IsDir() && bakNames.MatchString(e.Name()) {
			names = append(names, e.Name())
		}
	}
	slices.Sort(names)
	var errs []error
	for _, name := range names[:max(len(names)-keptBaks, 0)] {
		errs = append(errs, os.RemoveAll(filepath.Join(dir, name)))
	}
	return errors.Join(errs...)
}

// TidyBaks drops old raft directories and logs if that fails.
func (h *Host) TidyBaks() {
	if err := dropOldBaks(h.DataDir); err != nil {
		h.Log.Warn("old control state cannot be dropped: delete it", "dir", filepath.Join(h.DataDir, "raft.bak-*"), "err", err)
	}
}
