package prom

import (
	"context"
	"errors"
	"slices"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// source iterates over one member's result for a select, in label order.
type source interface {
	// next returns the next series, or nil after the last series. The series and its bytes are
	// valid until the following call. The method must not be called again after it has returned
	// nil.
	next() *dedup.Series
}

// cursor is one member's stream of series, together with the series at which it is positioned.
type cursor struct {
	from source
	at   *dedup.Series
	// kept is true if the member's series stay valid until the querier is closed and
	// their memory is already reserved, so that they need not be copied.
	kept bool
}

// replicaSet merges the series from several members and drops duplicate chunks. Merging starts only
// at the first call to Next, so that a query with many selects can send them all concurrently.
type replicaSet struct {
	ctx    context.Context // context of the Select call, which outlives the set
	read   *tenantRead
	query  *query
	memory mergeMemory
	limit  int
	// reducer is applied to each merged series. It may be nil.
	reducer *reducer

	active  []cursor // cursors positioned at the current series; initially all cursors
	waiting []cursor // cursors positioned at later series, in descending label order
	current *dedup.Series
	count   int

	borrowed int64 // bytes of the fingerprints, which are refunded once all members have responded

	merged, unpacked []dedup.Chunk // scratch space for the chunks of the series being merged
	replicas         dedup.Slab[dedup.Series]
	kept             dedup.ChunkStore
}

func (q *query) newReplicaSet(ctx context.Context, tracked *tenantRead, memory mergeMemory) *replicaSet {
	return &replicaSet{ctx: ctx, read: tracked, query: q, memory: memory, kept: dedup.ChunkStore{Account: memory.account}}
}

// addOwn adds this node's series, and returns their fingerprints for a number of other members, or nil.
func (s *replicaSet) addOwn(own *localSeries, req *peerpb.SelectRequest, others int) (known read.FingerprintSet) {
	if s.query.votes.Mode != dedup.CountVotes {
		known = own.fingerprints(req, others, s.memory.account)
		s.borrowed = int64(len(known) * (1 + others))
	}
	s.active = append(s.active, cursor{from: own, kept: true})
	return known
}

// Next advances to the next series. Series beyond the limit are read and discarded, because each
// member may send up to the limit.
func (s *replicaSet) Next() bool {
	if s.count == 0 {
		s.read.markUsed()
	}
	for s.advance() {
		if s.count++; s.limit <= 0 || s.count <= s.limit {
			s.query.selected.Add(1)
			size := max(s.merge(), 0)
			if s.reducer != nil {
				s.current, size = s.reducer.reduce(s.current)
			}
			return s.memory.charge(size+selectedSize(s.current.Lset)) == nil
		}
	}
	s.memory.account.Refund(s.borrowed)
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
		place, _ := slices.BinarySearchFunc(s.waiting, c.at.Lset, func(w cursor, ls labels.Labels) int { return labels.Compare(ls, w.at.Lset) })
		s.waiting = slices.Insert(s.waiting, place, c)
	}
	s.active = s.active[:0]
	for n := len(s.waiting) - 1; n >= 0 && (len(s.active) == 0 || labels.Equal(s.waiting[n].at.Lset, s.active[0].at.Lset)); n-- {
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
	s.current = s.active[0].at
	if !s.active[0].kept {
		name := s.kept.Bytes.Keep(tsdb.LabelBytes(s.current.Lset)...)
		ls := tsdb.ViewLabels(unsafe.String(unsafe.SliceData(name), len(name)))
		s.current, size = &s.replicas.Keep(dedup.Series{Lset: ls, Period: s.current.Period})[0], dedup.SeriesCost+int64(len(name))
	}
	var own []dedup.Chunk
	if s.query.votes.Mode == dedup.CountVotes {
		s.mergeWithMembers()
		s.withoutBucketVote()
	} else {
		own = s.current.Chunks
		if !s.addMissing() {
			return size
		}
	}
	if !s.kept.Chunks.Shares(len(s.current.Chunks)) { // the new list replaces a list that can then be freed
		size -= int64(len(s.current.Chunks)) * dedup.ChunkCost
	}
	all, added := s.kept.Keep(own, s.merged, true)
	s.current.Chunks = all
	return size + added
}

// addMissing collects in s.merged the chunks that are not kept yet, and reports whether there are any.
func (s *replicaSet) addMissing() bool {
	var own []dedup.Chunk
	for i, from := range s.active {
		if from.kept {
			own = dedup.Unpack(from.at.Chunks, &s.unpacked)
			if slices.ContainsFunc(own, dedup.Chunk.IsRuling) {
				s.current.Votes = &s.query.votes
			}
			continue
		}
		_, isBucket := from.from.(*bucketSeries) // its blocks may come from different members
		for k, c := range from.at.Chunks {
			isIn := func(all []dedup.Chunk) bool { return k < len(all) && c.Equal(all[k]) }
			if !isIn(own) && !slices.ContainsFunc(s.active[:i], func(o cursor) bool { return isIn(o.at.Chunks) }) {
				s.merged = append(s.merged, c)
				if i > 0 || isBucket || c.IsRuling() { // the members have different chunks, so their values may conflict
					s.current.Votes = &s.query.votes
				}
			}
		}
	}
	return len(s.merged) > 0
}

func (s *replicaSet) At() storage.Series                { return s.current }
func (s *replicaSet) Err() error                        { return errors.Join(s.ctx.Err(), s.query.Failure()) }
func (s *replicaSet) Warnings() annotations.Annotations { return nil }

// mergeWithMembers is used instead of replicaSet.addMissing when a query is rerun to resolve
// conflicting values by majority. It collects all chunks, and records which members have each.
func (s *replicaSet) mergeWithMembers() {
	for i, from := range s.active {
		for _, c := range dedup.Unpack(from.at.Chunks, &s.unpacked) {
			c.Members = 1 << (i % 32)
			s.merged = append(s.merged, c)
		}
	}
	s.merged, s.current.Votes = dedup.Distinct(s.merged), &s.query.votes
}
