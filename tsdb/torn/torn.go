// Package torn marks the directory of a TSDB whose WAL or WBL may have lost records, and prepares it
// for replay. The TSDB must not append to such logs: it would assign the references of lost series to
// new series, and the next replay would add old samples to the wrong series.
package torn

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/prometheus/prometheus/tsdb/wlog"

	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/manifest"
)

// A Marker is the name of an empty file in a TSDB's directory.
type Marker string

const (
	// Repairing means that the repair of a corrupt log has begun, and that the time range of the
	// lost samples has not been recorded yet.
	Repairing Marker = "logs-repairing"
	// Incomplete means that the logs may have lost records, and that the loss has been recorded.
	Incomplete Marker = "logs-incomplete"
	// OrphanedChunks means that the head chunk files may have out-of-order chunks of series that the WAL lacks.
	OrphanedChunks Marker = "chunks-orphaned"
)

// Set durably creates the marker in dir.
func (m Marker) Set(dir string) error {
	if err := os.WriteFile(filepath.Join(dir, string(m)), nil, 0o600); err != nil {
		return fmt.Errorf("mark incomplete WAL: %w", err)
	}
	return durable.Sync(dir)
}

// IsSet reports whether dir may have the marker.
func (m Marker) IsSet(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, string(m)))
	return !errors.Is(err, fs.ErrNotExist)
}

// Clear durably removes the marker from dir.
func (m Marker) Clear(dir string) error {
	if err := os.RemoveAll(filepath.Join(dir, string(m))); err != nil {
		return fmt.Errorf("unmark incomplete WAL: %w", err)
	}
	return durable.Sync(dir)
}

// Trim removes the partly written record at the end of each log segment of the closed TSDB in dir, and
// reports whether it found any. The TSDB's own repair rewrites the segment without an fsync, so a second
// crash would lose durable samples. Trim leaves other corruption to that repair.
//
// Trim also removes the head chunk files, which may be unreadable. Replay rebuilds them from the logs.
func Trim(dir string) (found bool, err error) {
	for _, name := range []string{manifest.WALName, manifest.WBLName} {
		log := filepath.Join(dir, name)
		first, last, err := wlog.Segments(log)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		for n := max(first, 0); err == nil && n <= last; n++ {
			var trimmed bool
			trimmed, err = trimSegment(dir, wlog.SegmentName(log, n), n == last)
			found = found || trimmed
		}
		if err != nil {
			return false, fmt.Errorf("trim %s: %w", log, err)
		}
	}
	return found, os.RemoveAll(filepath.Join(dir, manifest.ChunksName))
}

func trimSegment(dir, path string, newest bool) (trimmed bool, err error) {
	segment, err := wlog.OpenReadSegment(path)
	if err != nil {
		return false, err
	}
	defer segment.Close()
	var valid int64
	r := wlog.NewReader(wlog.NewSegmentBufReader(segment))
	for r.Next() {
		valid = r.Offset()
	}
	if r.Err() == nil {
		return false, nil
	}
	content, err := os.ReadFile(path)
	if err != nil || hasData(content, r.Offset()) {
		return false, err
	}
	if !newest && !isCutShort(content, r.Offset()) { // the record may be older than the recorded loss
		if err := Repairing.Set(dir); err != nil {
			return false, err
		}
	}
	return true, os.Truncate(path, valid)
}
