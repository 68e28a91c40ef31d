package reader

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// verifyTurn is the time for which the verification of a whole block runs before it yields to other parts.
const verifyTurn = 20 * time.Second

// ErrUnfinished indicates that Verify has found no fault so far, and continues at the next call.
var ErrUnfinished = errors.New("the verification is not finished")

// Part is a part of a block that Cache.Verify can read. It is not safe for concurrent use.
type Part struct {
	query Query
	step  partStep
}

type partStep func(context.Context, *read) error

func newPart(q Query, step partStep) *Part {
	block := *q.Block // a pointer would keep the whole catalogue in memory
	q.Block = &block
	q.Charge = func(int64) error { return nil }
	q.Progress = func(bool) {}
	return &Part{q, step}
}

// Block returns the block that the part belongs to.
func (p *Part) Block() *catalogue.Block { return p.query.Block }

// partError is the error of a read, with the part at which it has stopped.
type partError struct {
	error
	part *Part
}

func (e partError) Unwrap() error { return e.error }

// withPart adds a part to an error, unless that is nil. The step must not refer to the caller of the read.
func withPart(err error, q Query, step partStep) error {
	if err == nil {
		return nil
	}
	return partError{err, newPart(q, step)}
}

// PartOf returns the part at which a read has stopped with an error, or nil.
func PartOf(err error) *Part {
	var failed partError
	errors.As(err, &failed)
	return failed.part
}

// Verify reads a part from the bucket, without using or keeping cached pages.
func (c *Cache) Verify(ctx context.Context, p *Part) error {
	r := &read{Query: p.query, cache: c, overflowed: true}
	err := r.attempt(ctx, func(r *read) error { return p.step(ctx, r) })
	if err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	return r.describe(err)
}

// batchFrom returns a step that reads one batch of the selected series.
func batchFrom(first storage.SeriesRef, skipChunks bool) partStep {
	return func(ctx context.Context, r *read) error {
		visited := 0
		err := r.eachSeries(ctx, &scan{skipChunks: skipChunks, next: first, visit: func(labels.Labels, []chunks.Meta) error {
			visited++
			if visited == batchSeries {
				return ErrUnfinished
			}
			return nil
		}})
		if errors.Is(err, ErrUnfinished) {
			return nil
		}
		return err
	}
}

// Whole returns a part with all postings, series and chunks of a block. Each call of Verify continues where the last
// has stopped, so lasting damage does not cause repeated downloads of the block.
func Whole(b *catalogue.Block) *Part {
	return newPart(Query{Block: b, Period: ring.Period{Begin: math.MinInt64, End: math.MaxInt64}}, new(wholeScan).resume)
}

// wholeScan is the progress of verifying a whole block.
type wholeScan struct {
	sections int // number of verified sections
	series   scan
}

func (w *wholeScan) resume(ctx context.Context, r *read) error {
	const sectionsPerFetch = 64
	began := time.Now()
	var all []section
	for _, name := range slices.Sorted(maps.Keys(r.index.sections)) {
		all = append(all, r.index.sections[name]...)
	}
	for some := range slices.Chunk(all[min(w.sections, len(all)):], sectionsPerFetch) {
		if _, _, err := r.lists(ctx, some, func(string) bool { return true }); err != nil {
			return err
		}
		w.sections += len(some)
		if time.Since(began) > verifyTurn {
			return externalError{ErrUnfinished}
		}
	}
	visited := 0
	w.series.headers = true
	w.series.visit = func(labels.Labels, []chunks.Meta) error {
		visited++
		if visited > batchSeries && time.Since(began) > verifyTurn {
			return ErrUnfinished
		}
		return nil
	}
	return r.eachSeries(ctx, &w.series)
}

// verifyHeader checks the magic number and the format of an open chunk file.
func (r *read) verifyHeader(ctx context.Context, f *file) error {
	const format = 1
	want := append(binary.BigEndian.AppendUint32(nil, chunks.MagicChunks), format)
	if err := r.fetch(ctx, f, span{0, len(want)}); err != nil {
		return err
	}
	if !bytes.HasPrefix(f.data, want) {
		return fmt.Errorf("%s has an invalid header", f.name)
	}
	return nil
}
