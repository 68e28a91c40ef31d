package diff

import (
	"slices"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// chunkSamples is how many floats a chunk has, as in Prometheus.
const chunkSamples = 120

// encode makes chunks of the samples that are left.
func (p *points) encode() (metas []chunks.Meta, err error) {
	if !p.floats {
		its := make([]chunkenc.Iterator, len(p.chunks))
		for i, c := range p.chunks {
			its[i] = c.Iterator(nil)
		}
		left := &atTimes{storage.ChainSampleIteratorFromIterators(nil, its), p.all}
		entry := &storage.SeriesEntry{SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator { return left }}
		return storage.ExpandChunks(storage.NewSeriesToChunkEncoder(entry).Iterator(nil))
	}
	for part := range slices.Chunk(p.all, chunkSamples) {
		c := chunkenc.NewXORChunk()
		app, err := c.Appender()
		if err != nil {
			return nil, err
		}
		for _, s := range part {
			app.Append(0, s.t, s.v)
		}
		metas = append(metas, chunks.Meta{Chunk: c, MinTime: part[0].t, MaxTime: part[len(part)-1].t})
	}
	return metas, nil
}

// atTimes gives those samples of an iterator that are at the times of some of them. Only Next does so:
// the encoder of chunks does not seek.
type atTimes struct {
	chunkenc.Iterator
	left []point
}

func (a *atTimes) Next() chunkenc.ValueType {
	for len(a.left) > 0 {
		kind := a.Iterator.Next()
		if kind == chunkenc.ValNone {
			break
		}
		if a.AtT() == a.left[0].t {
			a.left = a.left[1:]
			return kind
		}
	}
	return chunkenc.ValNone
}
