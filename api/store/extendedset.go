package store

import (
	"bytes"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/muster-metrics/muster/tsdb"
)

// extendedSet adds the same labels to all series of a sorted set, and keeps the set sorted. No series has
// a label with one of their names. A series and its labels are valid until the next call of Next.
type extendedSet struct {
	set   storage.ChunkSeriesSet
	added []pair // sorted

	pending   []*extendedSeries // wait for later ones that may sort before them; each has the labels of the one below it and more
	ready     []*extendedSeries // sorted, to be returned by Next
	returned  int               // how many of them were
	spare     []*extendedSeries // to be used again
	exhausted bool
}

// pair is a label's name, and the label in canonical form.
type pair struct {
	name      string
	canonical []byte
}

func pairsOf(ls labels.Labels) (all []pair) {
	ls.Range(func(l labels.Label) { all = append(all, pair{l.Name, tsdb.LabelBytes(labels.New(l))}) })
	return all
}

// extendedSeries is a series with its labels in canonical form: in the TSDB, and as they are sent.
type extendedSeries struct {
	storage.ChunkSeries
	stored, shown []byte
}

func (s *extendedSeries) Labels() labels.Labels { return viewLabels(s.shown) }

func viewLabels(canonical []byte) labels.Labels {
	return tsdb.ViewLabels(unsafe.String(unsafe.SliceData(canonical), len(canonical)))
}

func (e *extendedSet) Next() bool {
	for e.returned == len(e.ready) {
		e.spare, e.ready, e.returned = append(e.spare, e.ready...), e.ready[:0], 0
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
	e.returned++
	return true
}

// take makes ready what need not wait for this series, and adds the series to those that wait.
func (e *extendedSet) take(from storage.ChunkSeries) {
	if len(e.spare) == 0 {
		e.spare = append(e.spare, &extendedSeries{})
	}
	s := e.spare[len(e.spare)-1]
	e.spare = e.spare[:len(e.spare)-1]
	s.ChunkSeries, s.stored = from, tsdb.LabelBytes(from.Labels())
	s.shown = e.extend(s.shown[:0], s.stored)
	e.release(s.stored)
	e.pending = append(e.pending, s)
}

// extend appends the stored labels and the added ones, in the order of their names.
func (e *extendedSet) extend(out, stored []byte) []byte {
	for _, p := range e.added {
		before := tsdb.LabelsBefore(viewLabels(stored), p.name)
		out, stored = append(append(out, stored[:before]...), p.canonical...), stored[before:]
	}
	return append(out, stored...)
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
		if extends && len(e.added) > 0 && tsdb.LabelsBefore(viewLabels(more), e.added[len(e.added)-1].name) > 0 {
			return
		}
		e.ready = append(e.ready, e.pending[n])
		e.pending = e.pending[:n]
	}
}

func (e *extendedSet) At() storage.ChunkSeries { return e.ready[e.returned-1] }

func (e *extendedSet) Err() error { return e.set.Err() }

func (e *extendedSet) Warnings() annotations.Annotations { return e.set.Warnings() }
