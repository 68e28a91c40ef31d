// Package jsonlines converts the JSON lines of VictoriaMetrics' /api/v1/export to Prometheus blocks.
//
// A line has the labels of a series and some of its samples:
//
//	{"metric":{"__name__":"up","job":"node"},"values":[1,null,"Infinity"],"timestamps":[1000,2000,3000]}
//
// The value null is a stale marker. Older releases write NaN for it, and +Inf and -Inf, all without quotes. Series and samples may repeat and come in any order, so they are sorted in a
// temporary file. The blocks and their IDs depend only on the set of samples. A repeated import therefore recognizes
// each block whose samples have not changed. A block has one window, an aligned range of two days, or several small ones.
package jsonlines

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// ErrEmpty indicates an input without samples.
var ErrEmpty = errors.New("it has no samples")

// Counts describes the input of a conversion.
type Counts struct {
	Samples uint64 `json:"samples"`
	// Repeated counts the samples that are left out, because their series has a value at least as large at their time.
	Repeated uint64 `json:"repeated_samples"`
}

// sizes bounds the memory of a conversion and of the following import, which maps one block at a time.
type sizes struct {
	bufferBytes int
	blockBytes  int64
	joinedBytes int
}

// progressSamples is the number of samples between two notes.
const progressSamples = 10_000_000

// Convert writes the samples of an export, which may be gzipped, as blocks into an empty directory. It returns a
// *LineError for a fault of the input. The caller removes the directory, also after an error.
func Convert(ctx context.Context, from io.Reader, dir string, notef func(format string, args ...any)) (Counts, error) {
	return sizes{bufferBytes: 48 << 20, blockBytes: 64 << 20, joinedBytes: 1 << 20}.convert(ctx, from, dir, notef)
}

func (z sizes) convert(ctx context.Context, from io.Reader, dir string, notef func(string, ...any)) (Counts, error) {
	file, err := os.CreateTemp(dir, "runs")
	if err != nil {
		return Counts{}, err
	}
	defer file.Close()
	if err := os.Remove(file.Name()); err != nil {
		return Counts{}, err
	}
	s := &sorter{file: file, bufferBytes: z.bufferBytes, buffer: map[seriesKey]*series{}, windows: map[int64]bool{}}
	samples, err := readAll(ctx, from, s, notef)
	if err != nil {
		return Counts{}, err
	}
	if samples == 0 {
		return Counts{}, ErrEmpty
	}
	w := &blockWriter{dir: dir, blockBytes: z.blockBytes, notef: notef}
	defer w.close()
	j := &joiner{to: w, maxBytes: z.joinedBytes}
	err = s.each(ctx, func(window int64, ls labels.Labels, metas []chunks.Meta) error { return j.add(ctx, window, ls, metas) })
	if err != nil {
		return Counts{}, err
	}
	if err := j.flush(ctx); err != nil {
		return Counts{}, err
	}
	if err := cmp.Or(w.finish(ctx), ctx.Err()); err != nil {
		return Counts{}, err
	}
	if w.samples+s.repeated != samples {
		return Counts{}, fmt.Errorf("the blocks have %d samples instead of %d", w.samples, samples-s.repeated)
	}
	return Counts{Samples: samples, Repeated: s.repeated}, nil
}

// readAll moves all samples to the runs of a sorter, and returns their number.
func readAll(ctx context.Context, from io.Reader, to *sorter, notef func(string, ...any)) (samples uint64, _ error) {
	lines, err := newLineReader(from)
	if err != nil {
		return 0, &LineError{1, err}
	}
	for number := 1; ctx.Err() == nil; number++ {
		r, err := lines.nextRow()
		if errors.Is(err, io.EOF) {
			return samples, to.flush()
		}
		if err != nil {
			return 0, &LineError{number, err}
		}
		n, err := to.add(r)
		if bad, ok := errors.AsType[*LineError](err); ok {
			bad.Line = number
		}
		if err != nil {
			return 0, err
		}
		samples += n
		if samples%progressSamples < n {
			notef("read %d samples\n", samples)
		}
	}
	return 0, ctx.Err()
}

// nextRow parses the next line. The row of a blank line has no samples.
func (r *lineReader) nextRow() (row, error) {
	line, err := r.next()
	if err != nil || len(line) == 0 {
		return row{}, err
	}
	return parseRow(line)
}
