package tsdb

import (
	"reflect"
	"slices"
	"sync"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/dedup"
)

// The TSDB (v0.317.1) looks up a series again for each chunk that it returns, and allocates three objects for it. That costs
// more than a fold of the samples. This file reads through private fields, whose types TestPrometheusHeadSeries checks.

//go:linkname headSeriesByRef github.com/prometheus/prometheus/tsdb.(*stripeSeries).getByID
func headSeriesByRef(index unsafe.Pointer, ref chunks.HeadSeriesRef) (series unsafe.Pointer)

// memChunk has the layout of the TSDB's type of that name.
type memChunk struct {
	chunk            chunkenc.Chunk
	minTime, maxTime int64
	prev             *memChunk
}

// mmappedChunk has the layout of the TSDB's type of that name.
type mmappedChunk struct {
	ref              chunks.ChunkDiskMapperRef
	_                uint16
	_                chunkenc.Encoding
	minTime, maxTime int64
}

// headLayout has the private fields that lead from a head to the chunks of a series.
type headLayout struct {
	index, files                      reflect.StructField // of the head
	mutex, labels, mapped, open, late reflect.StructField // of a series
}

var headFields = func() (l headLayout) {
	field := func(of reflect.Type, name string) reflect.StructField {
		f, _ := of.FieldByName(name)
		return f
	}
	head := reflect.TypeFor[promtsdb.Head]()
	l.index = field(head, "series")
	l.files = field(head, "chunkDiskMapper")
	series := field(l.index.Type.Elem(), "series").Type.Elem().Elem().Elem()
	l.mutex = field(series, "Mutex")
	l.labels = field(series, "lset")
	l.mapped = field(series, "mmappedChunks")
	l.open = field(series, "headChunks")
	l.late = field(series, "ooo")
	return l
}()

func fieldAt[T any](of unsafe.Pointer, f *reflect.StructField) *T {
	return (*T)(unsafe.Add(of, f.Offset))
}

// inOrderReader reads the chunks of head series without late samples that overlap an inclusive range. The head must have
// an open querier, which keeps its series index in place.
type inOrderReader struct {
	index      unsafe.Pointer
	files      *chunks.ChunkDiskMapper
	mint, maxt int64
	open       []byte
}

func newInOrderReader(head *promtsdb.Head, mint, maxt int64) inOrderReader {
	return inOrderReader{
		index: *fieldAt[unsafe.Pointer](unsafe.Pointer(head), &headFields.index),
		files: *fieldAt[*chunks.ChunkDiskMapper](unsafe.Pointer(head), &headFields.files),
		mint:  mint,
		maxt:  maxt,
	}
}

// read appends the chunks of a series, whose data is valid until the next call. It reports false for a series that needs
// the TSDB's readers.
func (r *inOrderReader) read(ref storage.SeriesRef, given []dedup.Chunk) (_ labels.Labels, _ []dedup.Chunk, ok bool) {
	s := headSeriesByRef(r.index, chunks.HeadSeriesRef(ref))
	if s == nil {
		return labels.EmptyLabels(), given, false
	}
	mu := fieldAt[sync.Mutex](s, &headFields.mutex)
	mu.Lock()
	defer mu.Unlock()
	if *fieldAt[unsafe.Pointer](s, &headFields.late) != nil {
		return labels.EmptyLabels(), given, false
	}
	all, open := given, *fieldAt[*memChunk](s, &headFields.open)
	if open == nil || open.minTime > r.mint {
		if all, ok = r.appendMapped(all, *fieldAt[[]*mmappedChunk](s, &headFields.mapped)); !ok {
			return labels.EmptyLabels(), given, false
		}
	}
	inFiles := len(all)
	for c := open; c != nil && c.maxTime >= r.mint; c = c.prev {
		if c.minTime > r.maxt {
			continue
		}
		data := c.chunk.Bytes()
		if c == open { // the others no longer change
			r.open = append(r.open[:0], data...)
			data = r.open
		}
		all = append(all, dedup.Chunk{MinTime: c.minTime, MaxTime: c.maxTime, Encoding: c.chunk.Encoding(), Data: data})
	}
	slices.Reverse(all[inFiles:])
	return *fieldAt[labels.Labels](s, &headFields.labels), all, true
}

func (r *inOrderReader) appendMapped(all []dedup.Chunk, mapped []*mmappedChunk) (_ []dedup.Chunk, ok bool) {
	first := len(mapped)
	for first > 0 && mapped[first-1].maxTime >= r.mint {
		first--
	}
	for _, m := range mapped[first:] {
		if m.minTime > r.maxt {
			break
		}
		c, err := r.files.Chunk(m.ref) // it copies the data
		if err != nil {
			return nil, false
		}
		all = append(all, dedup.Chunk{MinTime: m.minTime, MaxTime: m.maxTime, Encoding: c.Encoding(), Data: c.Bytes()})
	}
	return all, true
}
