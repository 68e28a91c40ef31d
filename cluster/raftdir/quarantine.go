package raftdir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// QuarantineDir returns the directory that keeps the most recent diverged control state.
func QuarantineDir(raftDir string) string { return filepath.Join(raftDir, "diverged") }

// Quarantine moves the log, the snapshots and the revision record to QuarantineDir. The record is
// moved first and the snapshots last, so that the node can start after a crash at any point.
func Quarantine(raftDir string) error {
	to := QuarantineDir(raftDir)
	if err := os.RemoveAll(to); err != nil {
		return fmt.Errorf("remove the previously quarantined control state: %w", err)
	}
	if err := os.Mkdir(to, 0o700); err != nil {
		return fmt.Errorf("quarantine the control state: %w", err)
	}
	for _, name := range []string{"revision", "raft.db", "snapshots"} {
		err := os.Rename(filepath.Join(raftDir, name), filepath.Join(to, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("quarantine the control state: %w", err)
		}
		if err := durable.Sync(raftDir); err != nil {
			return fmt.Errorf("quarantine the control state: %w", err)
		}
	}
	return nil
}
