package export

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/muster-metrics/muster/cmd/muster/cli/remote"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// pairs iterates over the union of two sorted sets.
type pairs struct {
	sets [2]storage.ChunkSeriesSet
	// waiting is true for a set whose current series has not been returned yet.
	waiting, ended [2]bool

	labels labels.Labels
	chunks [2][]chunks.Meta // nil for a set that lacks the current series
	err    error
}

func newPairs(a, b storage.ChunkSeriesSet) *pairs {
	return &pairs{sets: [2]storage.ChunkSeriesSet{a, b}}
}

func (p *pairs) Next() bool {
	found := false
	for i, set := range p.sets {
		if !p.waiting[i] && !p.ended[i] {
			p.waiting[i] = set.Next()
			p.ended[i] = !p.waiting[i]
		}
		if p.waiting[i] && (!found || labels.Compare(set.At().Labels(), p.labels) < 0) {
			p.labels = set.At().Labels()
			found = true
		}
	}
	for i, set := range p.sets {
		p.chunks[i] = nil
		if p.err == nil && p.waiting[i] && labels.Equal(set.At().Labels(), p.labels) {
			p.chunks[i], p.err = storage.ExpandChunks(set.At().Iterator(nil))
			p.waiting[i] = false
		}
	}
	return found && p.Err() == nil
}

func (p *pairs) Err() error { return cmp.Or(p.err, p.sets[0].Err(), p.sets[1].Err()) }

func samplesOf(metas []chunks.Meta) chunkenc.Iterator {
	if len(metas) == 0 {
		return chunkenc.NewNopIterator()
	}
	all := make([]chunkenc.Iterable, len(metas))
	for i, m := range metas {
		all[i] = m.Chunk
	}
	return storage.ChainSampleIteratorFromIterables(nil, all)
}

// A cursor searches samples for ascending timestamps.
type cursor struct {
	chunkenc.Iterator
	kind chunkenc.ValueType
}

func newCursor(metas []chunks.Meta) *cursor {
	c := &cursor{Iterator: samplesOf(metas)}
	c.kind = c.Next()
	return c
}

// find advances to a timestamp, and reports whether it has a sample.
func (c *cursor) find(t int64) bool {
	for c.kind != chunkenc.ValNone && c.AtT() < t {
		c.kind = c.Next()
	}
	return c.kind != chunkenc.ValNone && c.AtT() == t
}

// valueAt returns the bits of a float, or else a histogram without empty buckets. All stale markers are floats.
func valueAt(it chunkenc.Iterator, kind chunkenc.ValueType) (uint64, *histogram.FloatHistogram) {
	if kind == chunkenc.ValFloat {
		_, v := it.At()
		return math.Float64bits(v), nil
	}
	_, h := it.AtFloatHistogram(&histogram.FloatHistogram{})
	if value.IsStaleNaN(h.Sum) {
		return value.StaleNaN, nil
	}
	return 0, h.Compact(0)
}

// difference counts the wanted samples that a copy lacks, or has with another value.
type difference struct {
	missing, changed uint64
	example          string // the first missing sample, or else the first changed sample
}

func (d *difference) isEmpty() bool { return d.missing+d.changed == 0 }

// addSets compares two sorted sets.
func (d *difference) addSets(ctx context.Context, want, have storage.ChunkSeriesSet) error {
	p := newPairs(want, have)
	for ctx.Err() == nil && p.Next() {
		if err := d.addSeries(p.labels, p.chunks[0], p.chunks[1]); err != nil {
			return err
		}
	}
	return cmp.Or(ctx.Err(), p.Err())
}

func (d *difference) addSeries(ls labels.Labels, want, have []chunks.Meta) error {
	if slices.EqualFunc(want, have, isSameChunk) {
		return nil
	}
	wanted, found := samplesOf(want), newCursor(have)
	for kind := wanted.Next(); kind != chunkenc.ValNone; kind = wanted.Next() {
		isFirst := false
		switch {
		case !found.find(wanted.AtT()):
			isFirst = d.missing == 0
			d.missing++
		case !found.hasValueOf(wanted, kind):
			isFirst = d.isEmpty()
			d.changed++
		}
		if isFirst {
			d.example = fmt.Sprintf("%s at %s", ls, remote.TimeText(wanted.AtT()))
		}
	}
	return cmp.Or(wanted.Err(), found.Err())
}

func isSameChunk(a, b chunks.Meta) bool {
	return a.Chunk.Encoding() == b.Chunk.Encoding() && bytes.Equal(a.Chunk.Bytes(), b.Chunk.Bytes())
}

func (c *cursor) hasValueOf(other chunkenc.Iterator, kind chunkenc.ValueType) bool {
	bits, h := valueAt(c, c.kind)
	otherBits, otherH := valueAt(other, kind)
	if h == nil || otherH == nil {
		return h == otherH && bits == otherBits
	}
	return dedup.EqualHistograms(h, otherH)
}

// overlay is the union of two sorted sets. Where both have a timestamp, the value of the first set wins.
type overlay struct{ *pairs }

func (overlay) Warnings() annotations.Annotations { return nil }

func (o overlay) At() storage.ChunkSeries {
	top, below := o.chunks[0], o.chunks[1]
	if len(top) > 0 && len(below) > 0 && !slices.EqualFunc(top, below, isSameChunk) {
		return storage.NewSeriesToChunkEncoder(&storage.SeriesEntry{Lset: o.labels, SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator {
			return storage.ChainSampleIteratorFromIterators(nil, []chunkenc.Iterator{samplesOf(top), uncovered{samplesOf(below), newCursor(top)}})
		}})
	}
	if len(top) == 0 {
		top = below
	}
	return &storage.ChunkSeriesEntry{Lset: o.labels, ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator {
		return storage.NewListChunkSeriesIterator(top...)
	}}
}

// uncovered iterates over the samples whose timestamps the cursor lacks. It does not support Seek.
type uncovered struct {
	chunkenc.Iterator
	top *cursor
}

func (u uncovered) Next() chunkenc.ValueType {
	for {
		if kind := u.Iterator.Next(); kind == chunkenc.ValNone || !u.top.find(u.AtT()) {
			return kind
		}
	}
}

// contents identifies the series and timestamps of some samples, regardless of their chunks.
type contents struct {
	Samples uint64 `json:"samples,omitzero"`
	// Fingerprint is 0 for a block of release 0.8.0.
	Fingerprint uint64 `json:"fingerprint,omitzero,string"`
}

// contentsOf describes the samples of a set up to a time.
func contentsOf(set storage.ChunkSeriesSet, maxt int64) (c contents, _ error) {
	var key [16]byte
	var it chunkenc.Iterator
	for set.Next() {
		binary.BigEndian.PutUint64(key[:8], labels.StableHash(set.At().Labels()))
		metas, err := storage.ExpandChunks(set.At().Iterator(nil))
		if err != nil {
			return c, err
		}
		for _, m := range metas {
			for it = m.Chunk.Iterator(it); it.Next() != chunkenc.ValNone && it.AtT() <= maxt; c.Samples++ {
				binary.BigEndian.PutUint64(key[8:], uint64(it.AtT()))
				c.Fingerprint += xxhash.Sum64(key[:])
			}
			if err := it.Err(); err != nil {
				return c, err
			}
		}
	}
	return c, set.Err()
}
