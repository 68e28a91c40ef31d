package store

import (
	"bytes"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/muster-metrics/muster/tsdb"
)

// extendedSet adds the same labels to all series of a sorted set, and keeps the set sorted. No
// input series may already have a label with one of the added names. A series and its labels are
// valid until the next call to Next.
type extendedSet struct {
	set   storage.ChunkSeriesSet
	added []pair // labels to add, sorted by name

	pending   []*extendedSeries // stack of series held back because a later series may sort before them; each entry's labels start with the previous entry's labels
	ready     []*extendedSeries // sorted series to be returned by Next
	returned  int               // number of entries of the ready slice that Next has already returned
	spare     []*extendedSeries // series objects that can be reused
	exhausted bool
}

// pair holds a label's name and the label's canonical encoding.
type pair struct {
	name      string
	canonical []byte
}

func pairsOf(ls labels.Labels) (all []pair) {
	ls.Range(func(l labels.Label) { all = append(all, pair{l.Name, tsdb.LabelBytes(labels.New(l))}) })
	return all
}

// extendedSeries is a series with two canonical encodings of its labels: as stored in the TSDB, and
// as sent to the client.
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
			e.push(e.set.At())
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

// push adds a series to the stack of series that wait because a later series may sort before them. It
// first moves to the output queue the waiting series that the new series cannot sort before.
func (e *extendedSet) push(from storage.ChunkSeries) {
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

// extend appends the stored labels and the added labels to out, sorted by name.
func (e *extendedSet) extend(out, stored []byte) []byte {
	for _, p := range e.added {
		before := tsdb.LabelsBefore(viewLabels(stored), p.name)
		out, stored = append(append(out, stored[:before]...), p.canonical...), stored[before:]
	}
	return append(out, stored...)
}

// release queues for output the held-back series that no later series can sort before. The latest
// argument holds the stored labels of the most recently read series, or nil at the end of the set.
//
// A series is held back only for series whose labels start with all of its labels. Those follow it
// directly in the TSDB, but sort before it if their next label name is less than the next external
// label added to it.
func (e *extendedSet) release(latest []byte) {
	for n := len(e.pending) - 1; n >= 0; n-- {
		more, extends := bytes.CutPrefix(latest, e.pending[n].stored)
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
