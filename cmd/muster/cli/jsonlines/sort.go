package jsonlines

import (
	"bufio"
	"cmp"
	"context"
	"encoding/gob"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

const (
	// windowMs is the length of the aligned time ranges that get their own blocks. It is a length of compacted blocks.
	windowMs = 48 * 60 * 60 * 1000
	// chunkSamples is the number of samples in a chunk of Prometheus.
	chunkSamples = 120
	// The memory of a buffered sample, and of a buffered series without its labels.
	sampleBytes, seriesBytes = 16, 160
	// maxWindows limits the temporary blocks of sparse timestamps. It allows for 20 years.
	maxWindows = 3660
	// maxSeriesSamples limits the samples of one series in a window, which the merge holds in memory. It allows for
	// a sample every 50 ms.
	maxSeriesSamples = 4_000_000
)

// A series holds samples of one window.
type series struct {
	window  int64
	labels  labels.Labels
	samples []sample
}

func compareSeries(a, b *series) int {
	return cmp.Or(cmp.Compare(a.window, b.window), labels.Compare(a.labels, b.labels))
}

type seriesKey struct {
	window int64
	labels string
}

// A sorter is an external merge sort of samples by window, labels and time. Whenever its buffer is full, it appends
// a sorted run to a file. In a run, each series is a header followed by a list of XOR chunks, both encoded with gob.
type sorter struct {
	file        *os.File
	bufferBytes int

	buffer   map[seriesKey]*series
	buffered int // bytes
	windows  map[int64]bool
	runs     []*run
	repeated uint64 // samples that were dropped for their timestamps
}

type header struct {
	Window int64
	Labels []string // names and values
}

// A run reads a sorted part of the file.
type run struct {
	from   *gob.Decoder
	unread int    // series
	at     series // without samples, which follow in the file
}

// add buffers a row's samples, and returns their number. A *LineError lacks the line's number.
func (s *sorter) add(r row) (n uint64, _ error) {
	key := seriesKey{labels: string(r.labels.Bytes(nil))}
	var to *series
	for ; r.hasMore(); n++ {
		one, err := r.next()
		if err != nil {
			return n, &LineError{Err: err}
		}
		key.window = one.t / windowMs
		if to == nil || to.window != key.window {
			s.windows[key.window] = true
			if len(s.windows) > maxWindows {
				return n, &LineError{Err: fmt.Errorf("the samples are spread over more than %d ranges of two days; check the timestamps, or export shorter times with start and end", maxWindows)}
			}
			to = s.seriesOf(key, r.labels)
		}
		before := cap(to.samples)
		to.samples = append(to.samples, one)
		s.buffered += (cap(to.samples) - before) * sampleBytes
		if s.buffered >= s.bufferBytes {
			to = nil
			if err := s.flush(); err != nil {
				return n, err
			}
		}
	}
	return n, nil
}

func (s *sorter) seriesOf(key seriesKey, ls labels.Labels) *series {
	found := s.buffer[key]
	if found == nil {
		found = &series{window: key.window, labels: ls}
		s.buffer[key] = found
		s.buffered += seriesBytes + 2*len(key.labels)
	}
	return found
}

// flush moves the buffer to a new run.
func (s *sorter) flush() error {
	start, err := s.file.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}
	out := bufio.NewWriterSize(s.file, 1<<20)
	to := gob.NewEncoder(out)
	for _, one := range slices.SortedFunc(maps.Values(s.buffer), compareSeries) {
		if err := s.write(to, one); err != nil {
			return err
		}
	}
	from := gob.NewDecoder(io.NewSectionReader(s.file, start, math.MaxInt64-start))
	s.runs = append(s.runs, &run{from: from, unread: len(s.buffer)})
	clear(s.buffer)
	s.buffered = 0
	return out.Flush()
}

func (s *sorter) write(to *gob.Encoder, one *series) error {
	metas, err := s.encode(one.samples)
	if err != nil {
		return err
	}
	h := header{Window: one.window}
	one.labels.Range(func(l labels.Label) { h.Labels = append(h.Labels, l.Name, l.Value) })
	if err := to.Encode(h); err != nil {
		return err
	}
	var encoded [][]byte
	for _, m := range metas {
		encoded = append(encoded, m.Chunk.Bytes())
	}
	return to.Encode(encoded)
}

// encode sorts samples in place, and returns chunks with the largest value of each timestamp.
func (s *sorter) encode(all []sample) (metas []chunks.Meta, _ error) {
	slices.SortFunc(all, func(a, b sample) int {
		if a.t != b.t {
			return cmp.Compare(a.t, b.t)
		}
		return compareValues(b.v, a.v)
	})
	distinct := slices.CompactFunc(all, func(a, b sample) bool { return a.t == b.t })
	s.repeated += uint64(len(all) - len(distinct))
	for some := range slices.Chunk(distinct, chunkSamples) {
		chunk := chunkenc.NewXORChunk()
		to, err := chunk.Appender()
		if err != nil {
			return nil, err
		}
		for _, one := range some {
			to.Append(0, one.t, one.v)
		}
		metas = append(metas, chunks.Meta{MinTime: some[0].t, MaxTime: some[len(some)-1].t, Chunk: chunk})
	}
	return metas, nil
}

// compareValues is a total order, so that the order of the lines cannot matter: stale marker, NaN, numbers.
func compareValues(a, b float64) int {
	switch {
	case value.IsStaleNaN(a) == value.IsStaleNaN(b):
		return cmp.Or(cmp.Compare(a, b), cmp.Compare(math.Float64bits(b), math.Float64bits(a))) // -0 is below 0
	case value.IsStaleNaN(a):
		return -1
	}
	return 1
}

// each merges the runs, and calls visit for each series of each window, in order.
func (s *sorter) each(ctx context.Context, visit func(window int64, ls labels.Labels, metas []chunks.Meta) error) error {
	var queue runQueue
	for _, r := range s.runs {
		if err := queue.advance(r); err != nil {
			return err
		}
	}
	for len(queue) > 0 && ctx.Err() == nil {
		one, err := queue.pop()
		if err != nil {
			return err
		}
		metas, err := s.encode(one.samples)
		if err != nil {
			return err
		}
		if err := visit(one.window, one.labels, metas); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// A runQueue holds the unfinished runs in the order of their current series.
type runQueue []*run

// advance reads a run's next header, and inserts the run unless it has ended.
func (q *runQueue) advance(r *run) error {
	if r.unread == 0 {
		return nil
	}
	r.unread--
	var h header
	if err := r.from.Decode(&h); err != nil {
		return err
	}
	r.at = series{window: h.Window, labels: labels.FromStrings(h.Labels...)}
	i, _ := slices.BinarySearchFunc(*q, r, func(a, b *run) int { return compareSeries(&a.at, &b.at) })
	*q = slices.Insert(*q, i, r)
	return nil
}

// pop returns the first series with its samples from all runs.
func (q *runQueue) pop() (series, error) {
	first := (*q)[0].at
	for len(*q) > 0 && compareSeries(&first, &(*q)[0].at) == 0 {
		r := (*q)[0]
		*q = (*q)[1:]
		if err := r.readSamples(&first); err != nil {
			return first, err
		}
		if len(first.samples) > maxSeriesSamples {
			return first, fmt.Errorf("the series %.200s has more than %d samples in two days; export shorter times with start and end", first.labels.String(), maxSeriesSamples)
		}
		if err := q.advance(r); err != nil {
			return first, err
		}
	}
	return first, nil
}

func (r *run) readSamples(to *series) error {
	var encoded [][]byte
	if err := r.from.Decode(&encoded); err != nil {
		return err
	}
	chunk := chunkenc.NewXORChunk()
	var it chunkenc.Iterator
	for _, data := range encoded {
		chunk.Reset(data)
		it = chunk.Iterator(it)
		for it.Next() != chunkenc.ValNone {
			t, v := it.At()
			to.samples = append(to.samples, sample{t, v})
		}
		if err := it.Err(); err != nil {
			return err
		}
	}
	return nil
}
