package bucketmodel

import (
	"cmp"
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// metrics holds the names of all series, sorted.
var metrics = []string{"a", "b", "c"}

// sample identifies a sample. Its value is its timestamp.
type sample struct {
	metric string
	atMs   int64
}

func (s sample) String() string { return s.metric + "@" + timeText(s.atMs) }

func (s sample) compare(o sample) int {
	return cmp.Or(cmp.Compare(s.atMs, o.atMs), cmp.Compare(s.metric, o.metric))
}

func timeText(ms int64) string { return time.UnixMilli(ms).UTC().Format("Jan02T15:04:05") }

type sampleSet map[sample]bool

func (set sampleSet) add(samples []sample) {
	for _, s := range samples {
		set[s] = true
	}
}

func (set sampleSet) sorted() []sample { return slices.SortedFunc(maps.Keys(set), sample.compare) }

// writeBlock writes the chunks and the index of sorted samples.
func writeBlock(dir string, samples []sample) (promtsdb.BlockMeta, error) {
	w, err := blockdir.NewWriter(dir, chunkFileBytes)
	if err != nil {
		return promtsdb.BlockMeta{}, err
	}
	defer w.Close()
	times := map[string][]int64{}
	for _, s := range samples {
		times[s.metric] = append(times[s.metric], s.atMs)
	}
	for _, metric := range slices.Sorted(maps.Keys(times)) {
		series := apitest.FloatSeries(labels.FromStrings("__name__", metric), func(at int64) float64 { return float64(at) }, times[metric]...)
		if err := w.Add(series.Labels, []chunks.Meta{series.Chunk}); err != nil {
			return promtsdb.BlockMeta{}, err
		}
	}
	return w.Finish(context.Background())
}

// indexBytes implements index.ByteSlice.
type indexBytes []byte

func (b indexBytes) Len() int                    { return len(b) }
func (b indexBytes) Range(start, end int) []byte { return b[start:end] }

// decodeBlock returns the sorted samples of a block with one chunk file.
func decodeBlock(indexFile, chunkFile []byte) ([]sample, error) {
	r, err := index.NewReader(indexBytes(indexFile), index.DecodePostingsRaw)
	if err != nil {
		return nil, err
	}
	found := sampleSet{}
	postings := r.PostingsForAllLabelValues(context.Background(), "__name__")
	for postings.Next() {
		var series labels.ScratchBuilder
		var metas []chunks.Meta
		if err := r.Series(postings.At(), &series, &metas); err != nil {
			return nil, err
		}
		for _, m := range metas {
			size, header := binary.Uvarint(chunkFile[m.Ref:])
			data := chunkFile[m.Ref:][header:]
			chunk, err := chunkenc.FromData(chunkenc.Encoding(data[0]), data[1:][:size])
			if err != nil {
				return nil, err
			}
			for it := chunk.Iterator(nil); it.Next() != chunkenc.ValNone; {
				found[sample{series.Labels().Get("__name__"), it.AtT()}] = true
			}
		}
	}
	return found.sorted(), postings.Err()
}
