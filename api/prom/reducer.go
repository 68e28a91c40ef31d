package prom

import (
	"encoding/binary"
	"slices"
	"strings"
	"unsafe"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/schema"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/api/prom/estimate"
	"github.com/muster-metrics/muster/proto/temporality"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

const (
	// identityLabel holds a 64-bit hash of the labels that a reducer drops, so that the engine, which
	// compares such hashes itself, still tells series apart. The name is invalid UTF-8, so no query
	// groups by it, and it sorts last.
	identityLabel = "\xff"
	// maxReducedSamples limits the samples of a series that are encoded again. A longer range uses
	// most samples of its chunks anyway.
	maxReducedSamples = 1000
	// reducedSeriesCost is the memory per reduced series in bytes, excluding labels and chunks.
	reducedSeriesCost = int64(unsafe.Sizeof(dedup.Series{}))
)

// reducer copies only the labels and samples that an aggregation needs from merged series.
type reducer struct {
	*estimate.Reduction
	tenantLabel string

	series dedup.Slab[dedup.Series]
	kept   dedup.ChunkStore

	// Scratch space for one series.
	builder  labels.ScratchBuilder
	dropped  []byte
	iterator chunkenc.Iterator
	samples  []floatSample
}

type floatSample struct {
	t int64
	v float64
}

// newReducer returns nil if the reduction is nil.
func (q *query) newReducer(r *estimate.Reduction) *reducer {
	if r == nil {
		return nil
	}
	return &reducer{Reduction: r, tenantLabel: q.state.Settings().GetTenantLabel(), kept: dedup.ChunkStore{Account: q.account}}
}

// reduce returns a series that shares no heap memory with s, and its size in bytes without labels.
func (r *reducer) reduce(s *dedup.Series) (*dedup.Series, int64) {
	out := &r.series.Keep(dedup.Series{Lset: r.reduceLabels(s.Lset), Period: s.Period})[0]
	chunks, ok := r.reduceSamples(s)
	if !ok {
		chunks, out.Votes = s.Chunks, s.Votes
	}
	var size int64
	out.Chunks, size = r.kept.Keep(nil, chunks, true)
	return out, size + reducedSeriesCost
}

// reduceLabels also keeps the labels that a query across all tenants may rename afterwards.
func (r *reducer) reduceLabels(ls labels.Labels) labels.Labels {
	const separator = 0xff
	r.builder.Reset()
	r.dropped = r.dropped[:0]
	ls.Range(func(l labels.Label) {
		_, needed := slices.BinarySearch(r.Labels, l.Name)
		if needed || l.Name == temporality.Label || schema.IsMetadataLabel(l.Name) || strings.HasSuffix(l.Name, r.tenantLabel) {
			r.builder.Add(l.Name, l.Value)
			return
		}
		r.dropped = append(append(r.dropped, l.Name...), separator)
		r.dropped = append(append(r.dropped, l.Value...), separator)
	})
	r.builder.Add(identityLabel, string(binary.LittleEndian.AppendUint64(nil, xxhash.Sum64(r.dropped))))
	return r.builder.Labels()
}

// reduceSamples encodes the needed samples as at most one chunk, after the replicas' vote on
// conflicting values. It returns false for histograms, long ranges and undecodable chunks.
func (r *reducer) reduceSamples(s *dedup.Series) ([]dedup.Chunk, bool) {
	r.samples = r.samples[:0]
	r.iterator = s.Iterator(r.iterator)
	for kind := r.iterator.Next(); kind != chunkenc.ValNone; kind = r.iterator.Next() {
		if kind != chunkenc.ValFloat || len(r.samples) == maxReducedSamples {
			return nil, false
		}
		if r.LastSample {
			r.samples = r.samples[:0]
		}
		t, v := r.iterator.At()
		r.samples = append(r.samples, floatSample{t, v})
	}
	chunk := chunkenc.NewXORChunk()
	appender, err := chunk.Appender()
	if err != nil || r.iterator.Err() != nil {
		return nil, false
	}
	if len(r.samples) == 0 {
		return nil, true
	}
	for _, sample := range r.samples {
		appender.Append(0, sample.t, sample.v)
	}
	return []dedup.Chunk{{MinTime: r.samples[0].t, MaxTime: r.samples[len(r.samples)-1].t, Encoding: chunkenc.EncXOR, Data: chunk.Bytes()}}, true
}
