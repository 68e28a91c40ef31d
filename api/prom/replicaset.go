package prom

import (
	"context"
	"errors"
	"slices"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/muster-metrics/muster/tsdb"
)

// source is what one member has of a select, in the order of the labels.
type source interface {
	// next returns the next series, which is valid with all its bytes until the next call. After
	// the last one it returns nil, and is not called again.
	next() *replica
}

// cursor is a source and the series at which it stands.
type cursor struct {
	from source
	at   *replica
	// kept says that its series are valid until the querier is closed, and were charged.
	kept bool
}

// replicaSet merges the series of several members, and keeps only once what several have. The merge
// starts with the first Next, so that a query with many selects sends all of them at once.
type replicaSet struct {
	ctx   context.Context // of the select, which the set does not outlive
	read  *tenantRead
	query *query
	limit int

	taken   []cursor // stand at the current series; at first, all
	waiting []cursor // stand at later ones, the earliest last
	current *replica
	count   int

	merged   []chunk // of the series that is being merged
	replicas slab[replica]
	chunks   slab[chunk]
	bytes    slab[byte]
}

// Next moves to the next series. Series beyond the limit are read and dropped: each member was
// asked for as many as the limit.
func (s *replicaSet) Next() bool {
	if s.count == 0 {
		s.read.markUsed()
	}
	for s.advance() {
		if s.count++; s.limit <= 0 || s.count <= s.limit {
			size := s.merge()
			return s.query.charge(size+selectedCost+int64(s.current.labels.ByteSize())) == nil
		}
	}
	return false
}

// advance takes the cursors that stand at the next series, and says whether there is one.
func (s *replicaSet) advance() bool {
	for _, c := range s.taken {
		if c.at = c.from.next(); c.at == nil {
			continue
		}
		place, _ := slices.BinarySearchFunc(s.waiting, c.at.labels, func(w cursor, ls labels.Labels) int { return labels.Compare(ls, w.at.labels) })
		s.waiting = slices.Insert(s.waiting, place, c)
	}
	s.taken = s.taken[:0]
	for n := len(s.waiting) - 1; n >= 0 && (len(s.taken) == 0 || labels.Equal(s.waiting[n].at.labels, s.taken[0].at.labels)); n-- {
		s.taken, s.waiting = append(s.taken, s.waiting[n]), s.waiting[:n]
	}
	return len(s.taken) > 0
}

// merge makes the current series of the cursors that were taken, and returns the memory that it keeps.
// Replicas mostly have the same chunks at the same places. Other repetitions are left to the iterator.
func (s *replicaSet) merge() (size int64) {
	if i := slices.IndexFunc(s.taken, func(c cursor) bool { return c.kept }); i > 0 {
		s.taken[0], s.taken[i] = s.taken[i], s.taken[0]
	}
	s.merged = s.merged[:0]
	if s.current = s.taken[0].at; !s.taken[0].kept {
		name := s.bytes.keep(tsdb.LabelBytes(s.current.labels)...)
		ls := tsdb.ViewLabels(unsafe.String(unsafe.SliceData(name), len(name)))
		s.current, size = &s.replicas.keep(replica{labels: ls, period: s.current.period})[0], replicaCost+int64(len(name))
	}
	if s.query.votes.mode == countVotes {
		return size + s.mergeWithMembers()
	}
	for i, from := range s.taken {
		if from.kept {
			continue
		}
		for k, c := range from.at.chunks {
			if !slices.ContainsFunc(s.taken[:i], func(o cursor) bool { return k < len(o.at.chunks) && c.equal(o.at.chunks[k]) }) {
				c.data = s.bytes.keep(c.data...)
				s.merged, size = append(s.merged, c), size+int64(len(c.data))+chunkCost
				if i > 0 { // the members differ
					s.current.votes = &s.query.votes
				}
			}
		}
	}
	if len(s.merged) > 0 {
		s.merged = slices.Insert(s.merged, 0, s.current.chunks...)
		size += int64(len(s.current.chunks)) * chunkCost
		s.current.chunks = s.chunks.keep(s.merged...)
	}
	return size
}

func (s *replicaSet) At() storage.Series                { return s.current }
func (s *replicaSet) Err() error                        { return errors.Join(s.ctx.Err(), s.query.failure()) }
func (s *replicaSet) Warnings() annotations.Annotations { return nil }
