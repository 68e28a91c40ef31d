package tsdb

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// idleNoteName is the name of a marker file which records that a TSDB was closed with all samples
// in blocks, so that the next start can skip its WAL replay.
const idleNoteName = "rested.json"

// idleNote holds the sizes of the head's files at the time an idle TSDB was closed. Every release
// creates a new WAL segment when it opens the TSDB, so a stale marker no longer matches the files.
// The marker therefore need not be removed or fsynced.
type idleNote struct {
	Logs map[string]int64 `json:"logs"`
}

// writeIdleNote writes the marker file that lets the next start skip an idle tenant's WAL replay. A
// corrupt or missing marker only slows down that start.
func (t *tenant) writeIdleNote() error {
	logs, err := logFiles(t.dir, logDirs...)
	if err != nil {
		return err
	}
	b, err := json.Marshal(idleNote{logs})
	if err != nil {
		return fmt.Errorf("encode the marker file of an idle tenant: %w", err)
	}
	return os.WriteFile(filepath.Join(t.dir, idleNoteName), b, 0o600)
}

// idleNoteIsValid reports whether the idle marker file exists and matches the head's files.
func idleNoteIsValid(dir string) bool {
	var note idleNote
	if err := durable.ReadJSON(filepath.Join(dir, idleNoteName), &note); err != nil {
		return false
	}
	logs, err := logFiles(dir, logDirs...)
	return err == nil && maps.Equal(logs, note.Logs)
}

// readIdleNote marks the tenant as idle if its idle marker file is valid, and reports whether it
// did.
func (t *tenant) readIdleNote() bool {
	if !idleNoteIsValid(t.dir) || t.archive.load() != nil {
		return false
	}
	left, err := spansIn(t.dir)
	if err != nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.engine != nil || t.opening || t.draining || t.gone {
		return false
	}
	t.idle, t.lastBlocks = true, left
	return true
}

// logFiles returns the sizes of the files in the named subdirectories of a TSDB directory. A nested
// directory has size -1.
func logFiles(dir string, names ...string) (map[string]int64, error) {
	sizes := map[string]int64{}
	for _, name := range names {
		entries, err := os.ReadDir(filepath.Join(dir, name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("list head files: %w", err)
		}
		for _, entry := range entries {
			info, err := entry.Info()
			if err != nil {
				return nil, fmt.Errorf("list head files: %w", err)
			}
			size := info.Size()
			if info.IsDir() { // a WAL checkpoint directory never changes
				size = -1
			}
			sizes[name+"/"+entry.Name()] = size
		}
	}
	return sizes, nil
}
