package erase

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/prometheus/prometheus/tsdb/tombstones"
	"github.com/prometheus/prometheus/tsdb/wlog"

	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/manifest"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// Remains is the place in which a head's files have something of the deleted series.
type Remains int

// The results of Head.Search.
const (
	InLogs   Remains = iota // in the WAL, a checkpoint or the WBL
	InChunks                // only in head chunk files, which have no labels
	Nowhere
)

// Head searches the files of a TSDB's head for the same deletions, until truncations have removed them. The TSDB
// may be open, but must not append deleted samples. The zero value is ready to use.
type Head struct {
	files  []string // the files of the last search
	result Remains
	// suspects holds the label hashes of matching series for which no search has found a kept sample. Later
	// searches add none: a checkpoint nearly always has series whose samples were just truncated.
	suspects map[uint64]bool
}

// headFiles lists the files of a head, relative to dir and in the order of their replay.
func headFiles(dir string) (all []string, err error) {
	const number = "/[0-9]*"
	for _, name := range []string{manifest.WALName, manifest.WBLName, manifest.ChunksName} {
		if _, err := os.ReadDir(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) { // Glob ignores errors
			return nil, err
		}
		for _, pattern := range []string{name + "/checkpoint.*" + number, name + number} {
			found, _ := fs.Glob(os.DirFS(dir), pattern)
			all = append(all, found...)
		}
	}
	return all, nil
}

func checkpointFiles(all []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(name string) bool { return !strings.Contains(name, "/checkpoint.") })
}

func containsAll(all, some []string) bool {
	return !slices.ContainsFunc(some, func(name string) bool { return !slices.Contains(all, name) })
}

// Search returns where the head in dir has deleted samples or exemplars, or the labels of a series without other
// samples. It reads the files again only after some have been removed.
func (h *Head) Search(ctx context.Context, dir string, set deleted.Set) (Remains, error) {
	files, err := headFiles(dir)
	if err != nil || h.files != nil && containsAll(files, h.files) {
		return h.result, err
	}
	s := search{set: set, series: map[chunks.HeadSeriesRef]*match{}, known: refSet{}, dec: record.NewDecoder(labels.NewSymbolTable(), slog.New(slog.DiscardHandler))}
	for i := 0; i < len(files) && err == nil; i++ {
		path := filepath.Join(dir, files[i])
		if strings.HasPrefix(files[i], manifest.ChunksName) {
			err = s.readChunks(path)
		} else {
			err = s.readSegment(ctx, path, i+1 == len(files) || filepath.Dir(files[i+1]) != filepath.Dir(files[i]))
		}
	}
	// A truncation moves records from segments into a checkpoint, which the first listing may have missed.
	if now, err := headFiles(dir); err != nil || !containsAll(now, files) || !containsAll(files, checkpointFiles(now)) {
		return InLogs, err
	}
	if err != nil {
		return InLogs, err
	}
	switch h.files, h.suspects = files, s.suspects(h.suspects); {
	case s.inLogs || len(h.suspects) > 0:
		h.result = InLogs
	case s.inChunks:
		h.result = InChunks
	default:
		h.result = Nowhere
	}
	return h.result, nil
}

// match is a series that a deletion selects.
type match struct {
	hash  uint64
	times tombstones.Intervals
	kept  bool // whether it has a sample outside the times
}

// refSet is a bitmap in words of 64 references. References are consecutive, so it stays in the CPU cache.
type refSet map[chunks.HeadSeriesRef]uint64

func (s refSet) add(ref chunks.HeadSeriesRef)      { s[ref/64] |= 1 << (ref % 64) }
func (s refSet) has(ref chunks.HeadSeriesRef) bool { return s[ref/64]&(1<<(ref%64)) != 0 }

type search struct {
	set              deleted.Set
	series           map[chunks.HeadSeriesRef]*match // only the matching series
	known            refSet                          // all series whose labels were read
	inLogs, inChunks bool
	dec              record.Decoder
	samples          []record.RefSample
	throttle         pace.Throttle
}

func (s *search) suspects(before map[uint64]bool) map[uint64]bool {
	left := map[uint64]bool{}
	for _, m := range s.series {
		if !m.kept && (before == nil || before[m.hash]) {
			left[m.hash] = true
		}
	}
	for _, m := range s.series { // a series that was created again has several references
		if m.kept {
			delete(left, m.hash)
		}
	}
	return left
}

// readSegment reads a log segment. The newest segment may end in a record that is being written.
func (s *search) readSegment(ctx context.Context, path string, newest bool) error {
	segment, err := wlog.OpenReadSegment(path)
	if err != nil {
		return err
	}
	defer segment.Close()
	r := wlog.NewReader(wlog.NewSegmentBufReader(segment))
	for err == nil && r.Next() {
		s.throttle.Wait()
		err = cmp.Or(s.readRecord(r.Record()), ctx.Err())
	}
	if r.Err() != nil && !newest {
		s.inLogs = true // the rest is unknown until the segment is removed
	}
	return err
}

func (s *search) readRecord(rec []byte) (err error) {
	switch s.dec.Type(rec) {
	case record.Series:
		all, err := s.dec.Series(rec, nil)
		for _, one := range all {
			s.known.add(one.Ref)
			delete(s.series, one.Ref)
			if times := s.set.Times(one.Labels); times != nil {
				s.series[one.Ref] = &match{hash: one.Labels.Hash(), times: times}
			}
		}
		return err
	case record.Samples, record.SamplesV2:
		s.samples, err = s.dec.Samples(rec, s.samples[:0])
		for _, one := range s.samples {
			s.note(one.Ref, one.T, true)
		}
	case record.HistogramSamples, record.CustomBucketsHistogramSamples, record.HistogramSamplesV2:
		all, err := s.dec.HistogramSamples(rec, nil)
		for _, one := range all {
			s.note(one.Ref, one.T, true)
		}
		return err
	case record.FloatHistogramSamples, record.CustomBucketsFloatHistogramSamples, record.FloatHistogramSamplesV2:
		all, err := s.dec.FloatHistogramSamples(rec, nil)
		for _, one := range all {
			s.note(one.Ref, one.T, true)
		}
		return err
	case record.Exemplars:
		all, err := s.dec.Exemplars(rec, nil)
		for _, one := range all {
			s.note(one.Ref, one.T, false)
		}
		return err
	}
	return err
}

func (s *search) note(ref chunks.HeadSeriesRef, t int64, isSample bool) {
	if s.mayBeDeleted(ref, t, t) {
		s.inLogs = true
	} else if m := s.series[ref]; m != nil && isSample {
		m.kept = true
	}
}

// mayBeDeleted reports whether a series has deleted times in [mint, maxt]. A series whose labels have already left
// the WAL may match any record.
func (s *search) mayBeDeleted(ref chunks.HeadSeriesRef, mint, maxt int64) bool {
	if !s.known.has(ref) {
		return slices.ContainsFunc(s.set, func(r deleted.Record) bool { return r.MinTime <= maxt && mint <= r.MaxTime })
	}
	m := s.series[ref]
	return m != nil && slices.ContainsFunc(m.times, func(t tombstones.Interval) bool { return t.Mint <= maxt && mint <= t.Maxt })
}

// readChunks reads the chunk headers of a file; see Prometheus' tsdb/docs/format/head_chunks.md. Its own reader
// would repair the files of the open TSDB.
func (s *search) readChunks(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	r := bufio.NewReader(f)
	var header [25]byte // series reference, first and last timestamp, encoding
	field := func(i int) uint64 { return binary.BigEndian.Uint64(header[8*i:]) }
	for _, err = r.Discard(chunks.HeadChunkFileHeaderSize); err == nil && !s.inLogs && !s.inChunks; s.throttle.Wait() {
		if _, err = io.ReadFull(r, header[:]); err != nil || field(0) == 0 { // the file is preallocated with zeros
			break
		}
		s.inChunks = s.mayBeDeleted(chunks.HeadSeriesRef(field(0)), int64(field(1)), int64(field(2)))
		var size uint64
		if size, err = binary.ReadUvarint(r); err == nil {
			_, err = r.Discard(int(size) + chunks.CRCSize)
		}
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil
	}
	return err
}
