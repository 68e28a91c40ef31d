package prom

import (
	"math"
	"math/bits"
	"slices"
	"sync/atomic"

	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/cluster/coverage"
)

// A replica that missed the newest sample of a series will store a different value for that
// timestamp, even though the other replicas refuse the write. The replica cannot detect this, so
// queries resolve the conflict: the acknowledged value is on a quorum, and the refused value is on
// fewer members, none of which is in that quorum.
//
// A query does not normally know which members have a chunk, because they omit the chunks that the
// querying node has. A query that finds conflicting values therefore runs again and receives every
// chunk from every member.

// voteMode determines how one run of a query handles conflicting values for a timestamp.
type voteMode int

const (
	detectDisputes voteMode = iota // first run of a query: only detect conflicting values
	countVotes                     // second run of a query: of conflicting values, choose the value that more members have
	skipVotes                      // third run, if the second failed: of conflicting values, choose the greatest and warn
)

const undecidedText = "replicas have different values for the same series and timestamp, and the result may contain a value that was refused: " +
	"start the nodes that are not responding, or ask for a shorter range or fewer series"

// votes records the conflicting values that one run of a query has encountered.
type votes struct {
	mode     voteMode
	disputed atomic.Bool
	// The leads field records by what margin conflicts were decided: bit n is set if some returned
	// value is on exactly n more members than a conflicting value.
	leads atomic.Uint64
}

// undecided reports whether the result might contain a value whose write was refused, given the
// number of replicas that could not take part in the majority vote.
func (v *votes) undecided(missing int) bool {
	return v.mode == skipVotes && v.disputed.Load() || bits.TrailingZeros64(v.leads.Load()) < min(missing, 64)
}

// Tied reports whether the iterator has met conflicting values that equally many members hold.
func (m *mergedIterator) Tied() bool { return m.votes != nil && m.votes.leads.Load()&1 != 0 }

// lostVotes returns the highest number of replicas of any slot and time range that have lost
// samples or no longer exist. Like unresponsive replicas, they may have acknowledged a value other
// than the returned one.
func lostVotes(parts []coverage.Part) (most int) {
	for _, p := range parts {
		p.Targets = nil
		most = max(most, len(p.Replicas)-len(p.Stores(coverage.Whole, coverage.Silent)))
	}
	return most
}

// candidate is one of the conflicting values for a timestamp.
type candidate struct {
	row     *chunkRow
	value   valueID
	members uint32 // one bit per member that has the value, as in chunk.members
}

// valueID identifies a sample value. It ignores a histogram's buckets, because chunks pad them
// differently.
type valueID struct {
	class      int
	sum, count uint64
}

func (l *chunkRow) valueID() valueID {
	switch class := l.class(); class {
	case classStale:
		return valueID{}
	case classFloat:
		_, v := l.it.At()
		return valueID{class: class, sum: math.Float64bits(v)}
	default:
		return valueID{class, math.Float64bits(l.fh.Sum), math.Float64bits(l.fh.Count)}
	}
}

// lead returns how many more members have the value c than the value o, and whether a majority vote
// applies to the two values. No vote applies if some member has both, because replicas accept several
// values for an out-of-order timestamp.
func (c candidate) lead(o candidate) (n int, rivals bool) {
	return bits.OnesCount32(c.members) - bits.OnesCount32(o.members), c.members&o.members == 0
}

// choose returns the chunk sequence whose value wins when replicas disagree at the current
// timestamp. The greatest argument is the sequence with the greatest value at that timestamp.
func (v *votes) choose(rows []*chunkRow, greatest *chunkRow) *chunkRow {
	all := make([]candidate, 0, 4)
	for _, l := range rows {
		if l.kind == chunkenc.ValNone || l.t != greatest.t {
			continue
		}
		one := candidate{l, l.valueID(), l.chunks[0].members}
		i := slices.IndexFunc(all, func(c candidate) bool { return c.value == one.value })
		if i < 0 {
			all = append(all, one)
		} else if all[i].members |= one.members; l.compare(all[i].row) > 0 {
			all[i].row = l
		}
	}
	if len(all) == 1 {
		return greatest
	}
	if v.disputed.Store(true); v.mode != countVotes {
		return greatest
	}
	var best candidate
	for _, c := range all {
		outvoted := slices.ContainsFunc(all, func(o candidate) bool { n, rivals := c.lead(o); return rivals && n < 0 })
		if !outvoted && (best.row == nil || c.row.compare(best.row) > 0) {
			best = c
		}
	}
	for _, c := range all {
		if n, rivals := best.lead(c); rivals {
			v.leads.Or(1 << n)
		}
	}
	return best.row
}

// mergeWithMembers is used instead of replicaSet.addMissing when a query is rerun to resolve
// conflicting values by majority. It collects all chunks, and records which members have each.
func (s *replicaSet) mergeWithMembers() {
	for i, from := range s.active {
		for _, c := range unpack(from.at.chunks, &s.unpacked) {
			c.members = 1 << (i % 32)
			s.merged = append(s.merged, c)
		}
	}
	s.merged, s.current.votes = distinct(s.merged), &s.query.votes
}
