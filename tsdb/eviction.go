package tsdb

import (
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// An eviction ensures that a WAL replay restores the samples that are appended while and after the TSDB (v0.316.0)
// drops selected series. A series that receives a sample before it is dropped stays in the head. Two more rules
// prevent the faults that package walcheck describes:
//
//   - A dropped series is not created again until its tombstone is logged.
//   - A series that has had an exemplar is not evicted. The TSDB would keep it in memory anyway.
//
// The engine's writing lock guards the series and their pins.
type eviction struct {
	head   *promtsdb.Head
	series map[uint64]storage.SeriesRef // the series that may be dropped, by label hash
	// pins is never committed. The TSDB does not drop a series that has a pending sample.
	pins    storage.AppenderV2
	pinning bool

	written atomic.Bool // whether the TSDB has written a block, and has not started another

	logged chan struct{} // closed when the TSDB has logged the tombstones, or has failed with err
	err    error
}

// evictionBatch is the number of series that are inspected while appends wait.
const evictionBatch = 4096

var errEvicted = errors.New("the series has been evicted")

// beginEviction starts an eviction without series. The caller holds the cutting mutex, and must call end.
func (e *engine) beginEviction(ctx context.Context) (v *eviction, end func()) {
	v = &eviction{head: e.db.Head(), series: map[uint64]storage.SeriesRef{}, pins: e.db.AppenderV2(ctx), logged: make(chan struct{})}
	e.eviction.Store(v)
	return v, func() {
		if e.lockWriting(ctx) != nil {
			return // the engine was abandoned
		}
		defer func() { <-e.writing }()
		e.eviction.Store(nil)
		if e.loss.err() == nil {
			_ = v.pins.Rollback() // it has created no series, so it logs nothing
		}
	}
}

// add adds the selected series that are still in the head and have had no exemplar.
func (v *eviction) add(ctx context.Context, e *engine, sel selection) (added []storage.SeriesRef, err error) {
	for from := 0; from < len(sel.refs); from += evictionBatch {
		if err := e.lockWriting(ctx); err != nil {
			return nil, err
		}
		refs := sel.refs[from:min(from+evictionBatch, len(sel.refs))]
		err := eachWithoutExemplars(v.head, refs, func(i int) {
			if hash := sel.hashes[from+i]; v.series[hash] == 0 {
				v.series[hash] = refs[i]
				added = append(added, refs[i])
			}
		})
		<-e.writing
		if err != nil {
			return nil, err
		}
	}
	return added, nil
}

// eachWithoutExemplars calls f with the index of each series that exists and has had no exemplar. It reads the
// head's private fields, because the buffer of exemplars has only the newest ones. The caller holds the writing
// lock and the cutting mutex.
func eachWithoutExemplars(head *promtsdb.Head, refs []storage.SeriesRef, f func(i int)) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("unknown layout of the head: %v", p)
		}
	}()
	stripes := reflect.ValueOf(head).Elem().FieldByName("series").Elem().FieldByName("series")
	field, _ := stripes.Type().Elem().Elem().Elem().FieldByName("hasExemplar")
	for i, ref := range refs {
		stripe := stripes.Index(int(uint64(ref) % uint64(stripes.Len())))
		series := stripe.MapIndex(reflect.ValueOf(chunks.HeadSeriesRef(ref)))
		if series.IsValid() && !series.Elem().Field(field.Index[0]).Bool() {
			f(i)
		}
	}
	return nil
}

// pin keeps a series that is about to receive an exemplar from being evicted. It has no effect on a dropped series.
func (v *eviction) pin(hash uint64) {
	ref := v.series[hash]
	if ref == 0 {
		return
	}
	v.pinning = true
	_, err := v.pins.Append(ref, labels.EmptyLabels(), 0, math.MaxInt64, 0, nil, nil, storage.AOptions{})
	v.pinning = false
	if err == nil {
		delete(v.series, hash)
	}
}

// evictionCallback adds the running eviction's rule to the head's callbacks.
type evictionCallback struct {
	promtsdb.SeriesLifecycleCallback
	engine *engine
}

// PreCreation delays the creation of a dropped series until its tombstone is logged. By that time, the TSDB has
// written the blocks and waited for queries, and only has to drop the other series from memory.
func (c evictionCallback) PreCreation(ls labels.Labels) error {
	v := c.engine.eviction.Load()
	if v == nil {
		return nil
	}
	if v.pinning {
		return errEvicted
	}
	ref := v.series[ls.Hash()]
	if ref == 0 || countMissing(v.head, []storage.SeriesRef{ref}) == 0 {
		return nil
	}
	select {
	case <-v.logged:
		return v.err
	case <-c.engine.loss.done:
		return c.engine.loss.err()
	}
}
