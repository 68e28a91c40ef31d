package torn

import (
	"bytes"
	"errors"
	"os"

	"github.com/prometheus/prometheus/tsdb/wlog"
)

const (
	sectorBytes = 512      // the smallest unit that a disk writes
	pageBytes   = 32 << 10 // the size of a log's pages
)

// Damage describes why a log cannot be read.
type Damage int

const (
	// Corruption may have hit a record of any age.
	Corruption Damage = iota
	// Tail means that the log's last record was written only in part.
	Tail
	// Hole means that sectors are empty although later ones have data. A power cut can cause that,
	// because a disk writes unsynced sectors in any order.
	Hole
)

// Classify returns the damage that caused a replay error. The log must not have been repaired yet.
func Classify(replay error) Damage {
	at, ok := errors.AsType[*wlog.CorruptionErr](replay)
	if !ok {
		return Corruption
	}
	content, err := os.ReadFile(wlog.SegmentName(at.Dir, at.Segment))
	if err != nil || !endsLog(at.Dir, at.Segment) {
		return Corruption
	}
	if isCutShort(content, at.Offset) {
		return Tail
	}
	written := bytes.TrimRight(content, "\x00")
	end := min(at.Offset+sectorBytes, int64(len(written)))
	if bytes.Contains(written[max(end-2*pageBytes, 0):end], make([]byte, sectorBytes)) {
		return Hole
	}
	return Corruption
}

// endsLog reports whether all later segments of a log are empty.
func endsLog(log string, segment int) bool {
	_, last, err := wlog.Segments(log)
	for n := segment + 1; n <= last; n++ {
		if info, err := os.Stat(wlog.SegmentName(log, n)); err != nil || info.Size() > 0 {
			return false
		}
	}
	return err == nil
}

// isCutShort reports whether a segment's data ends within the invalid record that was read up to offset.
func isCutShort(content []byte, offset int64) bool {
	size := int64(len(content))
	return offset > size || offset == size && size%pageBytes == 0 || !hasData(content, (offset-1)/sectorBytes*sectorBytes)
}

func hasData(content []byte, from int64) bool {
	return int64(len(bytes.TrimRight(content, "\x00"))) > from
}
