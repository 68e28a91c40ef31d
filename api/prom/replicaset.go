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

// source iterates over one member's result for a select, in label order.
type source interface {
	// next returns the next series, or nil after the last series. The series and its bytes are
	// valid until the following call. The method must not be called again after it has returned
	// nil.
	next() *replica
}

// cursor is one member's stream of series, together with the series at which it is positioned.
type cursor struct {
	from source
	at   *replica
	// The kept field is true if the member's series stay valid until the querier is closed and
	// their memory is already reserved, so that they need not be copied.
	kept bool
}

// replicaSet merges the series from several members and drops duplicate chunks. Merging starts only
// at the first call to Next, so that a query with many selects can send them all concurrently.
type replicaSet struct {
	ctx   context.Context // context of the Select call, which outlives the set
	read  *tenantRead
	query *query
	limit int

	active  []cursor // cursors positioned at the current series; initially all cursors
	waiting []cursor // cursors positioned at later series, in descending label order
	current *replica
	count   int

	borrowed int64 // bytes of the fingerprints, which are refunded once all members have responded

	merged, unpacked []chunk // scratch space for the chunks of the series being merged
	replicas         slab[replica]
	kept             chunkStore
}

// Next advances to the next series. Series beyond the limit are read and discarded, because each
// member may send up to the limit.
func (s *replicaSet) Next() bool {
	if s.count == 0 {
		s.read.markUsed()
	}
	for s.advance() {
		if s.count++; s.limit <= 0 || s.count <= s.limit {
			size := max(s.merge(), 0)
			return s.query.charge(size+selectedCost+int64(s.current.labels.ByteSize())) == nil
		}
	}
	s.query.account.Refund(s.borrowed)
	s.borrowed = 0
	return false
}

// advance moves the cursors of all members that have the next series in label order to s.active,
// and reports whether there is such a series.
func (s *replicaSet) advance() bool {
	for _, c := range s.active {
		if c.at = c.from.next(); c.at == nil {
			continue
		}
		place, _ := slices.BinarySearchFunc(s.waiting, c.at.labels, func(w cursor, ls labels.Labels) int { return labels.Compare(ls, w.at.labels) })
		s.waiting = slices.Insert(s.waiting, place, c)
	}
	s.active = s.active[:0]
	for n := len(s.waiting) - 1; n >= 0 && (len(s.active) == 0 || labels.Equal(s.waiting[n].at.labels, s.active[0].at.labels)); n-- {
		s.active, s.waiting = append(s.active, s.waiting[n]), s.waiting[:n]
	}
	return len(s.active) > 0
}

// merge builds the current series from the active cursors, and returns the number of bytes that it
// retains. Replicas usually have identical chunks at the same index, so only those duplicates are
// dropped here; the iterator handles the rest.
func (s *replicaSet) merge() (size int64) {
	if i := slices.IndexFunc(s.active, func(c cursor) bool { return c.kept }); i > 0 {
		s.active[0], s.active[i] = s.active[i], s.active[0]
	}
	s.merged = s.merged[:0]
	if s.current = s.active[0].at; !s.active[0].kept {
		name := s.kept.bytes.keep(tsdb.LabelBytes(s.current.labels)...)
		ls := tsdb.ViewLabels(unsafe.String(unsafe.SliceData(name), len(name)))
		s.current, size = &s.replicas.keep(replica{labels: ls, period: s.current.period})[0], replicaCost+int64(len(name))
	}
	var own []chunk
	if s.query.votes.mode == countVotes {
		s.mergeWithMembers()
		s.withoutBucketVote()
	} else if own = s.current.chunks; !s.addMissing() {
		return size
	}
	if !s.kept.chunks.shares(len(s.current.chunks)) { // the new list replaces a list that can then be freed
		size -= int64(len(s.current.chunks)) * chunkCost
	}
	all, added := s.kept.keep(own, s.merged, true)
	s.current.chunks = all
	return size + added
}

// addMissing collects in s.merged the chunks that are not kept yet, and reports whether there are any.
func (s *replicaSet) addMissing() bool {
	var own []chunk
	for i, from := range s.active {
		if from.kept {
			own = unpack(from.at.chunks, &s.unpacked)
			if slices.ContainsFunc(own, chunk.isRuling) {
				s.current.votes = &s.query.votes
			}
			continue
		}
		_, isBucket := from.from.(*bucketSeries) // its blocks may come from different members
		for k, c := range from.at.chunks {
			isIn := func(all []chunk) bool { return k < len(all) && c.equal(all[k]) }
			if !isIn(own) && !slices.ContainsFunc(s.active[:i], func(o cursor) bool { return isIn(o.at.chunks) }) {
				if s.merged = append(s.merged, c); i > 0 || isBucket || c.isRuling() { // the members have different chunks, so their values may conflict
					s.current.votes = &s.query.votes
				}
			}
		}
	}
	return len(s.merged) > 0
}

func (s *replicaSet) At() storage.Series                { return s.current }
func (s *replicaSet) Err() error                        { return errors.Join(s.ctx.Err(), s.query.failure()) }
func (s *replicaSet) Warnings() annotations.Annotations { return nil }
