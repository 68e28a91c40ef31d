package tsdb

import (
	"reflect"
	"sync"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/dedup"
)

// The TSDB (v0.317.0) allocates three objects for each open chunk that it returns, and their collection costs more than a
// fold of recent samples. This file copies the chunk through private fields. TestPrometheusHeadSeries checks their types.

//go:linkname headSeriesByRef github.com/prometheus/prometheus/tsdb.(*stripeSeries).getByID
func headSeriesByRef(index unsafe.Pointer, ref chunks.HeadSeriesRef) (series unsafe.Pointer)

// memChunk has the layout of the TSDB's type of that name.
type memChunk struct {
	chunk            chunkenc.Chunk
	minTime, maxTime int64
	prev             *memChunk
}

// headLayout has the private fields that lead from a head to the chunks of a series.
type headLayout struct {
	index                             reflect.StructField // of the head
	mutex, labels, mapped, open, late reflect.StructField // of a series
	mappedMaxTime                     reflect.StructField // of a mapped chunk
}

var headFields = func() (l headLayout) {
	field := func(of reflect.Type, name string) reflect.StructField {
		f, _ := of.FieldByName(name)
		return f
	}
	l.index = field(reflect.TypeFor[promtsdb.Head](), "series")
	series := field(l.index.Type.Elem(), "series").Type.Elem().Elem().Elem()
	l.mutex = field(series, "Mutex")
	l.labels = field(series, "lset")
	l.mapped = field(series, "mmappedChunks")
	l.open = field(series, "headChunks")
	l.late = field(series, "ooo")
	l.mappedMaxTime = field(l.mapped.Type.Elem().Elem(), "maxTime")
	return l
}()

func fieldAt[T any](of unsafe.Pointer, f *reflect.StructField) *T {
	return (*T)(unsafe.Add(of, f.Offset))
}

// openChunkReader reads the head series whose open chunk has all their samples in an inclusive range.
type openChunkReader struct {
	head       *promtsdb.Head
	mint, maxt int64
	data       []byte
}

// read appends the chunk if it overlaps the range. Its data is valid until the next call. read reports false for a series
// that needs the TSDB's readers.
func (r *openChunkReader) read(ref storage.SeriesRef, all []dedup.Chunk) (_ labels.Labels, _ []dedup.Chunk, ok bool) {
	s := headSeriesByRef(*fieldAt[unsafe.Pointer](unsafe.Pointer(r.head), &headFields.index), chunks.HeadSeriesRef(ref))
	if s == nil {
		return labels.EmptyLabels(), all, false
	}
	mu := fieldAt[sync.Mutex](s, &headFields.mutex)
	mu.Lock()
	defer mu.Unlock()
	open := *fieldAt[*memChunk](s, &headFields.open)
	if open == nil || r.hasOtherChunks(s, open) {
		return labels.EmptyLabels(), all, false
	}
	if open.minTime <= r.maxt && r.mint <= open.maxTime {
		r.data = append(r.data[:0], open.chunk.Bytes()...)
		all = append(all, dedup.Chunk{MinTime: open.minTime, MaxTime: open.maxTime, Encoding: open.chunk.Encoding(), Data: r.data})
	}
	return *fieldAt[labels.Labels](s, &headFields.labels), all, true
}

// hasOtherChunks reports whether a locked series may have samples in the range outside its open chunk.
func (r *openChunkReader) hasOtherChunks(s unsafe.Pointer, open *memChunk) bool {
	if *fieldAt[unsafe.Pointer](s, &headFields.late) != nil {
		return true
	}
	if open.minTime <= r.mint {
		return false
	}
	if open.prev != nil {
		return open.prev.maxTime >= r.mint
	}
	mapped := *fieldAt[[]unsafe.Pointer](s, &headFields.mapped)
	return len(mapped) > 0 && *fieldAt[int64](mapped[len(mapped)-1], &headFields.mappedMaxTime) >= r.mint
}
