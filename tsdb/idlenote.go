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

// idleNoteName is the file which notes that a TSDB was closed with all samples in blocks,
// so that the next start need not replay its logs.
const idleNoteName = "rested.json"

// idleNote has the sizes of the log files at that time. Every release begins a new file
// when it opens the TSDB, so an outdated note differs from the files. It need not be
// removed or synced.
type idleNote struct {
	Logs map[string]int64 `json:"logs"`
}

// writeIdleNote writes the note. If it is damaged or missing, the next start takes longer.
func (t *tenant) writeIdleNote() error {
	logs, err := logFiles(t.dir, logDirs...)
	if err != nil {
		return err
	}
	b, err := json.Marshal(idleNote{logs})
	if err != nil {
		return fmt.Errorf("note the rest: %w", err)
	}
	return os.WriteFile(filepath.Join(t.dir, idleNoteName), b, 0o600)
}

// idleNoteIsValid reports whether there is a note that matches the files of the logs.
func (t *tenant) idleNoteIsValid() bool {
	var note idleNote
	if err := durable.ReadJSON(filepath.Join(t.dir, idleNoteName), &note); err != nil {
		return false
	}
	logs, err := logFiles(t.dir, logDirs...)
	return err == nil && maps.Equal(logs, note.Logs)
}

// readIdleNote marks the tenant as idle if the note is valid, and says whether it is.
func (t *tenant) readIdleNote() bool {
	if !t.idleNoteIsValid() || t.archive.load() != nil {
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

// logFiles gives the sizes of the files in some of the directories in which the TSDB keeps its
// head; -1 for a directory.
func logFiles(dir string, names ...string) (map[string]int64, error) {
	sizes := map[string]int64{}
	for _, name := range names {
		entries, err := os.ReadDir(filepath.Join(dir, name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("look at the logs: %w", err)
		}
		for _, entry := range entries {
			info, err := entry.Info()
			if err != nil {
				return nil, fmt.Errorf("look at the logs: %w", err)
			}
			size := info.Size()
			if info.IsDir() { // a checkpoint never changes
				size = -1
			}
			sizes[name+"/"+entry.Name()] = size
		}
	}
	return sizes, nil
}
