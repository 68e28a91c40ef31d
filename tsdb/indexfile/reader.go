package indexfile

import (
	"sync"
	"sync/atomic"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

const (
	// A reader opens its File after minReads series, and one series for each symbolsPerRead symbols. It has
	// then spent more time on symbol lookups than opening the File takes.
	minReads       = 256
	symbolsPerRead = 32
	// maxFiles limits the memory maps of all readers in the process.
	maxFiles = 256
)

var openFiles atomic.Int32

// Wrap returns an index reader that switches from ix to a File once it has read many series. The path is that of
// ix's file. If the File cannot be opened or read, ix returns the result. Closing the reader closes ix.
// After a call of Series, only the builder's Labels method returns the labels.
func Wrap(ix promtsdb.IndexReader, path string) promtsdb.IndexReader {
	return &reader{IndexReader: ix, path: path, openAt: minReads}
}

type reader struct {
	promtsdb.IndexReader
	path string

	mu     sync.Mutex
	file   *File // may be nil
	reads  int
	openAt int // value of reads for the next attempt to open the file; 0 after Close
}

func (r *reader) Series(ref storage.SeriesRef, builder *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	if r.readFromFile(ref, builder, metas) {
		return nil
	}
	return r.IndexReader.Series(ref, builder, metas)
}

func (r *reader) readFromFile(ref storage.SeriesRef, builder *labels.ScratchBuilder, metas *[]chunks.Meta) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reads++
	if r.reads == r.openAt {
		r.open()
	}
	if r.file == nil {
		return false
	}
	encoded, err := r.file.Series(ref, metas)
	if err != nil {
		return false
	}
	text := string(encoded)
	builder.Reset()
	builder.Assign(*(*labels.Labels)(unsafe.Pointer(&text))) // labels are one string; see tsdb/layout.go
	return true
}

func (r *reader) open() {
	if openFiles.Add(1) <= maxFiles {
		r.file, _ = Open(r.path, r.reads*symbolsPerRead)
	}
	if r.file == nil {
		openFiles.Add(-1)
		r.openAt *= 2
	}
}

func (r *reader) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.openAt = 0
	if r.file != nil {
		r.file.Close()
		r.file = nil
		openFiles.Add(-1)
	}
	return r.IndexReader.Close()
}
