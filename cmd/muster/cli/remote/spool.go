package remote

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// errSpool indicates a failure of the local disk, which repeating a request does not fix.
var errSpool = errors.New("write a temporary file")

// maxFrameBytes limits one frame of a response. Nodes send up to 40 MiB.
const maxFrameBytes = 64 << 20

// A Spool keeps the responses of remote reads in a temporary file. It is not safe for concurrent use.
type Spool struct {
	file *os.File
	// ends has the offset after each response. A response is a sorted list of frames, each preceded by its size.
	ends []int64
}

// NewSpool returns an empty Spool, whose file has no name in dir. The caller must close it.
func NewSpool(dir string) (*Spool, error) {
	file, err := os.CreateTemp(dir, ".spool")
	if err != nil {
		return nil, err
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &Spool{file: file}, nil
}

// Close frees the file.
func (s *Spool) Close() error { return s.file.Close() }

// Mark returns the number of responses.
func (s *Spool) Mark() int { return len(s.ends) }

// Reset discards the responses after a result of Mark.
func (s *Spool) Reset(mark int) { s.ends = s.ends[:mark] }

// Bytes returns the size of all responses.
func (s *Spool) Bytes() int64 { return s.startOf(len(s.ends)) }

func (s *Spool) startOf(response int) int64 {
	if response == 0 {
		return 0
	}
	return s.ends[response-1]
}

// add verifies and appends a response of the type STREAMED_XOR_CHUNKS. After an error, the Spool is unchanged.
func (s *Spool) add(response io.Reader) error {
	end := s.Bytes()
	from, to := bufio.NewReader(response), bufio.NewWriterSize(io.NewOffsetWriter(s.file, end), 1<<20)
	var frame []byte
	for {
		size, err := binary.ReadUvarint(from)
		if err == io.EOF { //nolint:errorlint // any other end is an error
			break
		}
		if err == nil && size > maxFrameBytes {
			err = errors.New("a frame is too large")
		}
		if err == nil {
			frame = append(frame[:0], make([]byte, 4+size)...)
			_, err = io.ReadFull(from, frame)
		}
		if err == nil && binary.BigEndian.Uint32(frame) != blockdir.Checksum(frame[4:]) {
			err = errors.New("a frame has a wrong checksum")
		}
		if err != nil {
			return fmt.Errorf("read the response: %w", err)
		}
		binary.BigEndian.PutUint32(frame, uint32(size))
		if _, err := to.Write(frame); err != nil {
			return fmt.Errorf("%w: %w", errSpool, err)
		}
		end += int64(len(frame))
	}
	if err := to.Flush(); err != nil {
		return fmt.Errorf("%w: %w", errSpool, err)
	}
	if end > s.Bytes() {
		s.ends = append(s.ends, end)
	}
	return nil
}

// Series returns one sorted set for each response after a result of Mark. Their series read their chunks from the file
// whenever they are iterated, until Reset or Close.
func (s *Spool) Series(mark int) (sets []storage.ChunkSeriesSet) {
	for i := mark; i < len(s.ends); i++ {
		sets = append(sets, &responseSet{spool: s, offset: s.startOf(i), end: s.ends[i]})
	}
	return sets
}

// Merge joins sorted sets. Samples that several of them have appear once.
func Merge(sets []storage.ChunkSeriesSet) storage.ChunkSeriesSet {
	return storage.NewMergeChunkSeriesSet(sets, 0, storage.NewCompactingChunkSeriesMerger(storage.ChainedSeriesMerge))
}

// readFrame returns the series in the frame at an offset, and the offset of the next frame.
func (s *Spool) readFrame(offset int64) (*prompb.ChunkedSeries, int64, error) {
	var size [4]byte
	if _, err := s.file.ReadAt(size[:], offset); err != nil {
		return nil, 0, err
	}
	frame := make([]byte, binary.BigEndian.Uint32(size[:]))
	if _, err := s.file.ReadAt(frame, offset+4); err != nil {
		return nil, 0, err
	}
	var response prompb.ChunkedReadResponse
	if err := response.Unmarshal(frame); err != nil {
		return nil, 0, err
	}
	if len(response.ChunkedSeries) != 1 {
		return nil, 0, fmt.Errorf("a frame of the response has %d series instead of one", len(response.ChunkedSeries))
	}
	return response.ChunkedSeries[0], offset + 4 + int64(len(frame)), nil
}

// responseSet iterates over the series of one response. A long series has several consecutive frames.
type responseSet struct {
	spool       *Spool
	offset, end int64
	at, next    *spooledSeries
	builder     labels.ScratchBuilder
	err         error
}

func (r *responseSet) Next() bool {
	r.at, r.next = r.next, nil
	for r.offset < r.end && r.next == nil {
		frame, end, err := r.spool.readFrame(r.offset)
		if err != nil {
			r.err = err
			return false
		}
		series := &spooledSeries{r.spool, frame.ToLabels(&r.builder, nil), r.offset, end}
		r.offset = end
		switch {
		case r.at == nil:
			r.at = series
		case labels.Equal(r.at.labels, series.labels):
			r.at.end = end
		default:
			r.next = series
		}
	}
	return r.at != nil
}

func (r *responseSet) At() storage.ChunkSeries         { return r.at }
func (r *responseSet) Err() error                      { return r.err }
func (*responseSet) Warnings() annotations.Annotations { return nil }

type spooledSeries struct {
	spool      *Spool
	labels     labels.Labels
	start, end int64
}

func (s *spooledSeries) Labels() labels.Labels { return s.labels }

func (s *spooledSeries) Iterator(chunks.Iterator) chunks.Iterator {
	var all []chunks.Meta
	for offset := s.start; offset < s.end; {
		frame, next, err := s.spool.readFrame(offset)
		if err != nil {
			return failedChunks{err}
		}
		for _, c := range frame.Chunks {
			chunk, err := chunkenc.FromData(chunkenc.Encoding(c.Type), c.Data)
			if err != nil {
				return failedChunks{err}
			}
			all = append(all, chunks.Meta{MinTime: c.MinTimeMs, MaxTime: c.MaxTimeMs, Chunk: chunk})
		}
		offset = next
	}
	return storage.NewListChunkSeriesIterator(all...)
}

type failedChunks struct{ err error }

func (failedChunks) Next() bool      { return false }
func (failedChunks) At() chunks.Meta { return chunks.Meta{} }
func (f failedChunks) Err() error    { return f.err }
