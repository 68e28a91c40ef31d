package manifest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Names of the directories in which the Prometheus TSDB stores its head.
const (
	WALName    = "wal"
	WBLName    = "wbl"
	ChunksName = "chunks_head"
)

const checkpointPrefix = "checkpoint."

// Range is the half-open range of file numbers [First, End). The zero value is empty.
type Range struct {
	First int `json:"first"`
	End   int `json:"end"`
}

// Truncating is the value of Range.First while the TSDB may be removing the oldest files. During that
// time, only the newest listed file, or a later file, is required to exist.
const Truncating = -1

// Head lists the files that hold samples not yet compacted into a block.
type Head struct {
	// WAL is the range of segments after the checkpoint. The checkpoint has the number WAL.First-1. A
	// newer checkpoint replaces older segments, so a WAL truncation needs no manifest update.
	WAL Range `json:"wal"`
	// Checkpoint is the number of files in the checkpoint.
	Checkpoint int   `json:"checkpoint,omitempty"`
	WBL        Range `json:"wbl,omitzero"`
	Chunks     Range `json:"chunks,omitzero"`
	// WALSince and WBLSince are the times, in Unix milliseconds, from which writes may exist only
	// in the WAL and only in the write-behind log (WBL), respectively.
	WALSince int64 `json:"wal_since"`
	WBLSince int64 `json:"wbl_since"`
	// Checked means that a replay of the logs skips no sample (see package walcheck). Releases up to 0.5.0
	// drop the field when they open the TSDB.
	Checked bool `json:"checked,omitempty"`
}

// Lost records which directories of a head are missing files.
type Lost struct {
	WAL    bool `json:"wal,omitempty"`
	WBL    bool `json:"wbl,omitempty"`
	Chunks bool `json:"chunks,omitempty"`
}

// Logs reports whether WAL or WBL files are missing, so that samples may be lost. Missing chunk
// files lose nothing, because the TSDB can rebuild them.
func (l Lost) Logs() bool { return l.WAL || l.WBL }

// Add marks the directories that contain the missing files returned by Scan.
func (l *Lost) Add(missing []string) {
	for _, path := range missing {
		folder, _, _ := strings.Cut(path, "/")
		l.WAL = l.WAL || folder == WALName
		l.WBL = l.WBL || folder == WBLName
		l.Chunks = l.Chunks || folder == ChunksName
	}
}

// Scan compares the tenant directory dir with h. It returns h with new files added, and the paths
// of missing files relative to dir. A hole in a file sequence counts as missing even if h is the
// zero value. The TSDB must not be truncating its files.
func (h Head) Scan(dir string) (Head, []string, error) {
	s := scanner{dir: dir}
	if all := s.list(WALName, checkpointPrefix); len(all) > 0 && all[len(all)-1] >= h.WAL.First {
		h.WAL.First, h.Checkpoint = all[len(all)-1]+1, 1
	}
	if h.WAL.First > 0 {
		folder := fmt.Sprintf("%s/%s%08d", WALName, checkpointPrefix, h.WAL.First-1)
		h.Checkpoint = s.expect(folder, "%08d", s.list(folder, ""), Range{0, h.Checkpoint}).End
	}
	if segments := s.list(WALName, ""); len(segments) > 0 || h.WAL != (Range{}) {
		h.WAL.End = s.expect(WALName, "%08d", segments, Range{h.WAL.First, max(h.WAL.End, h.WAL.First+1)}).End
	}
	h.WBL = s.expect(WBLName, "%08d", s.list(WBLName, ""), h.WBL)
	h.Chunks = s.expect(ChunksName, "%06d", s.list(ChunksName, ""), h.Chunks)
	return h, s.missing, s.err
}

// scanner collects the missing files and the errors of one Scan.
type scanner struct {
	dir     string
	missing []string
	err     error
}

func (s *scanner) list(folder, prefix string) []int {
	numbers, err := list(filepath.Join(s.dir, folder), prefix)
	s.err = errors.Join(s.err, err)
	return numbers
}

// expect extends the expected range of file numbers to include the files found, and records the
// files that are missing from the resulting range.
func (s *scanner) expect(folder, format string, found []int, want Range) Range {
	if len(found) > 0 {
		if want.First == Truncating || want.First == want.End {
			want.First = found[0]
		}
		want = Range{min(want.First, found[0]), max(want.End, found[len(found)-1]+1)}
	} else if want.First == Truncating {
		want.First = max(want.End-1, 0)
	}
	if want.End-want.First-len(found) > maxMissing {
		s.err = errors.Join(s.err, fmt.Errorf("%s is missing most of the files %d to %d: remove any files that the node did not write", folder, want.First, want.End-1))
		return want
	}
	for n := want.First; n < want.End; n++ {
		if _, ok := slices.BinarySearch(found, n); !ok {
			s.missing = append(s.missing, folder+"/"+fmt.Sprintf(format, n))
		}
	}
	return want
}

// maxMissing limits the number of missing files, because a stray file with a large number would
// create a huge hole in the sequence.
const maxMissing = 100_000

// list returns, in ascending order, the numbers of the entries in dir that are named
// <prefix><number>. A missing directory counts as empty.
func list(dir, prefix string) (numbers []int, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list files: %w", err)
	}
	for _, entry := range entries {
		digits, ok := strings.CutPrefix(entry.Name(), prefix)
		if n, err := strconv.Atoi(digits); ok && err == nil && n >= 0 {
			numbers = append(numbers, n)
		}
	}
	slices.Sort(numbers)
	return numbers, nil
}

// AddPlaceholders creates an empty file for each missing file returned by Scan. The TSDB can
// neither open nor truncate a file sequence that has a hole.
func AddPlaceholders(dir string, missing []string) error {
	for _, name := range missing {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return fmt.Errorf("create placeholder for missing file: %w", err)
		}
		f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
		if err == nil {
			err = f.Close()
		}
		if err != nil {
			return fmt.Errorf("create placeholder for missing file: %w", err)
		}
	}
	return nil
}
