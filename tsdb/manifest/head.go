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

// The folders in which Prometheus' TSDB keeps its head.
const (
	WALName    = "wal"
	WBLName    = "wbl"
	ChunksName = "chunks_head"
)

const checkpointPrefix = "checkpoint."

// Range is the file numbers [First, End). The zero value is empty.
type Range struct {
	First int `json:"first"`
	End   int `json:"end"`
}

// Truncating is Range.First while the TSDB may remove the oldest files. The newest file must then
// still exist, or a later one.
const Truncating = -1

// Head lists the files of the samples that are in no block.
type Head struct {
	// WAL is the segments after the checkpoint, which has the number WAL.First-1. A newer
	// checkpoint replaces older segments, so a truncation needs no change of the manifest.
	WAL Range `json:"wal"`
	// Checkpoint is the number of files in the checkpoint.
	Checkpoint int   `json:"checkpoint,omitempty"`
	WBL        Range `json:"wbl,omitzero"`
	Chunks     Range `json:"chunks,omitzero"`
	// WALSince and WBLSince are the times, in Unix milliseconds, since which writes may be only in
	// the WAL and only in the WBL.
	WALSince int64 `json:"wal_since"`
	WBLSince int64 `json:"wbl_since"`
}

// Lost reports which folders of a head lack files.
type Lost struct {
	WAL    bool `json:"wal,omitempty"`
	WBL    bool `json:"wbl,omitempty"`
	Chunks bool `json:"chunks,omitempty"`
}

// Logs reports whether samples may be lost. The TSDB can rebuild chunk files from its logs.
func (l Lost) Logs() bool { return l.WAL || l.WBL }

// Add notes the folders of the missing files that Scan has returned.
func (l *Lost) Add(missing []string) {
	for _, path := range missing {
		folder, _, _ := strings.Cut(path, "/")
		l.WAL = l.WAL || folder == WALName
		l.WBL = l.WBL || folder == WBLName
		l.Chunks = l.Chunks || folder == ChunksName
	}
}

// Scan compares the tenant's directory dir with h. It returns h with the new files added, and the
// missing files, relative to dir. A hole in a sequence of files is missing even if h is zero. The
// TSDB must not be truncating its files.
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

// expect widens want to the numbers that were found, and notes the missing files of that range.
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
		s.err = errors.Join(s.err, fmt.Errorf("%s lacks most of the files %d to %d: remove files that the node has not written", folder, want.First, want.End-1))
		return want
	}
	for n := want.First; n < want.End; n++ {
		if _, ok := slices.BinarySearch(found, n); !ok {
			s.missing = append(s.missing, folder+"/"+fmt.Sprintf(format, n))
		}
	}
	return want
}

// maxMissing bounds the hole that a stray file with a large number can make.
const maxMissing = 100_000

// list returns the numbers of the entries of dir that are named <prefix><number>, ascending. A
// missing directory is empty.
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

// AddPlaceholders creates an empty file for each missing file that Scan has returned. The TSDB can
// neither open nor truncate a sequence of files that has a hole.
func AddPlaceholders(dir string, missing []string) error {
	for _, name := range missing {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return fmt.Errorf("replace a missing file: %w", err)
		}
		f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
		if err == nil {
			err = f.Close()
		}
		if err != nil {
			return fmt.Errorf("replace a missing file: %w", err)
		}
	}
	return nil
}
