package merge

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// Input is one block to merge.
type Input struct {
	// Series are sorted by labels. A series may be split into consecutive parts.
	Series storage.ChunkSeriesSet
	// Node is the node that holds the block. Each node has one vote if values conflict.
	Node    string
	Shipped bool
	// Fetched is true for a copy of other nodes' samples, which has no vote.
	Fetched bool
	// VoteOnly is set on all inputs but one, to copy that one without its outvoted values. The samples
	// of such an input are neither written nor subtracted.
	VoteOnly bool
	// Samples is the number of samples according to the block's meta.json.
	Samples uint64
}

// InputError reports that an input could not be read to its end.
type InputError struct {
	Index int
	Err   error
}

func (e *InputError) Error() string { return e.Err.Error() }
func (e *InputError) Unwrap() error { return e.Err }

// Samples returns an iterator over possibly overlapping chunks that yields one sample per timestamp.
// Each chunk's Ref has one bit for each node that holds the chunk. If the iterator has a method
// Tied() bool, that reports whether it met conflicting values without a majority.
type Samples func([]chunks.Meta) chunkenc.Iterator

// ErrTie indicates that the inputs cannot be merged without possibly dropping an acknowledged value.
var ErrTie = errors.New("replicas have different values for one timestamp, and neither has a majority")

// Options configures Write.
type Options struct {
	Merge Samples
	// SegmentBytes is the maximum size of a chunk file.
	SegmentBytes int64
	// Progress is called at the start and after every progressEvery series, with the disk space that
	// the block may still need before the next call. An error from it ends the merge.
	Progress func(neededBytes int64) error
	// Absent is the number of nodes whose votes are missing. With VoteOnly inputs, a value that is tied, or that
	// depends on these votes, causes ErrTie if AwaitVotes is true, and is kept otherwise.
	Absent     int
	AwaitVotes bool
	Repeat     Repeat
	// Deleted returns the times at which a series' samples are removed from all inputs. It may be nil.
	Deleted func(labels.Labels) tombstones.Intervals
}

// Repeat selects the shipped samples that the output repeats for each changed series.
type Repeat struct {
	// MinTime and MaxTime limit the samples to [MinTime, MaxTime), because shipped blocks may be longer.
	MinTime, MaxTime int64
	// Quorum is the write quorum. A value on fewer nodes may have been outvoted, and so never uploaded, by
	// blocks that are not among the inputs.
	Quorum int
}

const progressEvery = 1024

// Result is a merged block. It has no samples, and no meta.json, if the shipped inputs have all
// samples of the waiting inputs that are not deleted.
type Result struct {
	blockdir.Block
	// Checksum is equal for two results only if their chunk files and indexes are equal.
	Checksum uint64
	// OmitsWaiting is true if the block lacks a sample of a waiting input, because a shipped input has it.
	OmitsWaiting bool
}

// Write merges the inputs into a new block in dir and verifies it. The caller removes dir, also after
// an error.
func Write(ctx context.Context, dir string, id ulid.ULID, inputs []Input, o Options) (Result, error) {
	written := newChecksum(o.SegmentBytes)
	omitsWaiting := false
	meta, err := blockdir.Write(dir, id, func(dir string) (promtsdb.BlockMeta, error) {
		w, err := blockdir.NewWriter(dir, o.SegmentBytes)
		if err != nil {
			return promtsdb.BlockMeta{}, err
		}
		defer w.Close()
		omitsWaiting, err = writeSeries(ctx, w, inputs, o, written)
		if err != nil {
			return promtsdb.BlockMeta{}, err
		}
		return w.Finish(ctx)
	})
	if err != nil || meta.Stats.NumSamples == 0 {
		return Result{}, err
	}
	result := Result{blockdir.Block{BlockMeta: meta, Dir: dir}, written.hash.Sum64(), omitsWaiting}
	return result, result.readBack(ctx, o.SegmentBytes)
}

func writeSeries(ctx context.Context, w *blockdir.Writer, inputs []Input, o Options, written *checksum) (omitsWaiting bool, err error) {
	err = eachSeries(ctx, inputs, o, func() int64 { return o.SegmentBytes + w.EntryBytes() }, func(s *series) error {
		out, err := s.output(o)
		if err == nil && !omitsWaiting {
			omitsWaiting, err = s.omitsWaiting(out)
		}
		if err != nil {
			return err
		}
		written.add(s.labels, out)
		return w.Add(s.labels, out)
	})
	return omitsWaiting, err
}

// eachSeries calls visit for each series of the inputs, in label order.
func eachSeries(ctx context.Context, inputs []Input, o Options, neededBytes func() int64, visit func(*series) error) error {
	filter := slices.ContainsFunc(inputs, func(in Input) bool { return in.VoteOnly })
	cursors := make([]*cursor, len(inputs))
	for i, in := range inputs {
		cursors[i] = &cursor{Input: in, index: i}
		if err := cursors[i].advance(); err != nil {
			return err
		}
	}
	var throttle pace.Throttle
	s := series{merge: o.Merge, quorum: o.Repeat.Quorum}
	for n := 0; ; n++ {
		if n%progressEvery == 0 {
			if err := errors.Join(ctx.Err(), o.Progress(neededBytes())); err != nil {
				return err
			}
		}
		throttle.Wait()
		ls, more := firstLabels(cursors)
		if !more {
			return nil
		}
		s.reset()
		s.labels = ls
		if o.Deleted != nil {
			s.deleted = o.Deleted(ls)
		}
		for _, c := range cursors {
			if err := c.readSeries(ls, &s); err != nil {
				return err
			}
		}
		var err error
		if filter {
			err = s.dropOutvoted(o)
		}
		if err == nil {
			err = visit(&s)
		}
		if err != nil {
			return fmt.Errorf("series %s: %w", ls, err)
		}
	}
}

// cursor is the position of the merge in one input.
type cursor struct {
	Input
	index   int
	at      storage.ChunkSeries // nil after the last series
	it      chunks.Iterator
	kept    []chunks.Meta // buffer for the parts of a chunk that are not deleted
	samples uint64        // samples read so far
}

func (c *cursor) advance() error {
	if c.Series.Next() {
		c.at = c.Series.At()
		return nil
	}
	c.at = nil
	if err := c.Series.Err(); err != nil {
		return &InputError{c.index, err}
	}
	if c.samples < c.Samples {
		return &InputError{c.index, fmt.Errorf("read %d samples, but %s lists %d", c.samples, blockdir.MetaName, c.Samples)}
	}
	return nil
}

// readSeries adds the input's chunks of the series with the given labels, if it has any.
func (c *cursor) readSeries(ls labels.Labels, into *series) error {
	for c.at != nil && labels.Equal(c.at.Labels(), ls) {
		for c.it = c.at.Iterator(c.it); c.it.Next(); {
			m := c.it.At()
			c.samples += uint64(m.Chunk.NumSamples())
			var err error
			if c.kept, err = deleted.AppendKept(c.kept[:0], m, into.deleted); err != nil {
				return &InputError{c.index, err}
			}
			for _, m := range c.kept {
				into.add(m, &c.Input)
			}
		}
		if err := c.it.Err(); err != nil {
			return &InputError{c.index, err}
		}
		if err := c.advance(); err != nil {
			return err
		}
	}
	return nil
}

// firstLabels returns the labels of the next series in sort order, and whether there is one.
func firstLabels(cursors []*cursor) (first labels.Labels, found bool) {
	for _, c := range cursors {
		if c.at != nil && (!found || labels.Compare(c.at.Labels(), first) < 0) {
			first, found = c.at.Labels(), true
		}
	}
	return first, found
}

// checksum is a hash of the labels and chunks of a block's series.
type checksum struct {
	hash *xxhash.Digest
	buf  []byte
}

func newChecksum(segmentBytes int64) *checksum {
	return &checksum{hash: xxhash.NewWithSeed(uint64(segmentBytes))}
}

func (c *checksum) add(ls labels.Labels, metas []chunks.Meta) {
	if len(metas) == 0 {
		return
	}
	c.buf = ls.Bytes(c.buf)
	for _, m := range metas {
		c.buf = binary.AppendVarint(binary.AppendVarint(c.buf, m.MinTime), m.MaxTime)
		c.buf = append(append(c.buf, byte(m.Chunk.Encoding())), m.Chunk.Bytes()...)
	}
	_, _ = c.hash.Write(c.buf) // never fails
}

// readBack checks all checksums in the block's files, and that it has the series that were written.
func (r Result) readBack(ctx context.Context, segmentBytes int64) error {
	read := newChecksum(segmentBytes)
	isOutside := func(m chunks.Meta) bool { return m.MinTime < r.MinTime || m.MaxTime >= r.MaxTime }
	_, err := blockdir.CheckEach(ctx, r.Dir, r.ULID, func(ls labels.Labels, metas []chunks.Meta) {
		if !slices.ContainsFunc(metas, isOutside) { // queries would miss such a chunk
			read.add(ls, metas)
		}
	})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errMismatch, err)
	}
	if read.hash.Sum64() != r.Checksum {
		return fmt.Errorf("%w: its files have other series or chunks than were written", errMismatch)
	}
	return nil
}
