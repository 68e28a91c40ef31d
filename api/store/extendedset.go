package store

import (
	"bytes"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// extendedSet adds the same labels to all series of a sorted set, and keeps the set sorted.
type extendedSet struct {
	set          storage.ChunkSeriesSet
	show         func(labels.Labels) labels.Labels // returns a series' labels as they are sent
	lastExternal string                            // the greatest name among the added labels; "" if none is added

	pending   []pendingSeries   // each has the labels of the one below it and more, and sorts before it
	ready     []exported.Series // sorted, to be returned by Next
	returned  int               // how many of them were
	current   storage.ChunkSeries
	exhausted bool
}

// pendingSeries is a series that must wait for later ones that may sort before it.
type pendingSeries struct {
	exported.Series
	// stored are its labels in the TSDB, in canonical form.
	stored []byte
}

func (e *extendedSet) Next() bool {
	for e.returned == len(e.ready) {
		e.ready, e.returned = e.ready[:0], 0
		if e.exhausted {
			return false
		}
		if e.set.Next() {
			e.take(e.set.At())
			continue
		}
		e.exhausted = true
		if e.set.Err() == nil {
			e.release(nil)
		}
	}
	e.current = e.ready[e.returned]
	e.returned++
	return true
}

// take makes ready what need not wait for this series, and adds the series to those that wait.
func (e *extendedSet) take(s storage.ChunkSeries) {
	stored := s.Labels()
	e.release(tsdb.LabelBytes(stored))
	e.pending = append(e.pending, pendingSeries{exported.Series{ChunkSeries: s, Shown: e.show(stored)}, tsdb.LabelBytes(stored)})
}

// release makes the series ready that no later one can sort before. now are the stored labels
// of the newest series; nil means that the set has ended.
//
// A series waits only for series whose labels begin with all of its own. They follow it
// directly in the TSDB, and sort before it if their next label name is less than the external
// label that comes next in it.
func (e *extendedSet) release(now []byte) {
	for n := len(e.pending) - 1; n >= 0; n-- {
		more, extends := bytes.CutPrefix(now, e.pending[n].stored)
		if extends && e.anyBeforeExternal(tsdb.ViewLabels(string(more))) {
			return
		}
		e.ready = append(e.ready, e.pending[n].Series)
		e.pending = e.pending[:n]
	}
}

func (e *extendedSet) anyBeforeExternal(more labels.Labels) (found bool) {
	more.Range(func(l labels.Label) { found = found || l.Name < e.lastExternal })
	return found
}

func (e *extendedSet) At() storage.ChunkSeries { return e.current }

func (e *extendedSet) Err() error { return e.set.Err() }

func (e *extendedSet) Warnings() annotations.Annotations { return e.set.Warnings() }
