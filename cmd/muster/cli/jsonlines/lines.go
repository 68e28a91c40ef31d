package jsonlines

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const (
	// maxLineBytes fits about five million samples, or two years of a series that is scraped every 15 seconds.
	maxLineBytes = 128 << 20
	// longLineBytes is the length above which the buffer grows to maxLineBytes at once, because copies raise the peak memory.
	longLineBytes = 4 << 20
)

var errLongLine = fmt.Errorf("it is longer than %d MiB; export JSON lines with max_rows_per_line=10000", maxLineBytes>>20)

// A LineError is a line that cannot be read or is not a series.
type LineError struct {
	Line int // starts at 1
	Err  error
}

func (e *LineError) Error() string { return fmt.Sprintf("line %d: %v", e.Line, e.Err) }
func (e *LineError) Unwrap() error { return e.Err }

// lineReader splits a text into lines. A bufio.Scanner would search a long line again after each read.
type lineReader struct {
	from *bufio.Reader
	line []byte
}

// newLineReader decompresses gzip, and decodes text that has a byte order mark.
func newLineReader(from io.Reader) (*lineReader, error) {
	buffered := bufio.NewReader(from)
	from = buffered
	magic, err := buffered.Peek(2)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if string(magic) == "\x1f\x8b" {
		from, err = gzip.NewReader(buffered)
		if err != nil {
			return nil, explainRead(err)
		}
	}
	text := transform.NewReader(from, unicode.BOMOverride(transform.Nop))
	return &lineReader{from: bufio.NewReaderSize(text, 64<<10)}, nil
}

// next returns a line without its surrounding space, or io.EOF. The line is valid until the next call.
func (r *lineReader) next() ([]byte, error) {
	r.line = r.line[:0]
	for {
		piece, err := r.from.ReadSlice('\n')
		size := len(r.line) + len(piece)
		if size > maxLineBytes {
			return nil, errLongLine
		}
		if size > cap(r.line) && size > longLineBytes {
			r.line = append(make([]byte, 0, maxLineBytes), r.line...)
		}
		r.line = append(r.line, piece...)
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
		case err == nil, errors.Is(err, io.EOF) && size > 0:
			return bytes.TrimSpace(r.line), nil
		default:
			return nil, explainRead(err)
		}
	}
}

func explainRead(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("the gzip data is cut off; repeat the export")
	}
	return err
}
