package prom

import (
	"math"
	"math/bits"
	"slices"
	"sync/atomic"

	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/cluster/coverage"
)

// A replica that lacks the newest sample of a series stores another value for that time, although the other
// replicas refuse the write. It cannot know better, so queries decide: the acknowledged value is on a quorum,
// and the refused value is on fewer members, none of which belongs to that quorum.
//
// A query does not normally know which members have a chunk, because they omit the chunks that its node has.
// So a query that meets different values runs again, and then receives every chunk.

// voteMode is how one run of a query treats different values for one time.
type voteMode int

const (
	detectDisputes voteMode = iota // the first run
	countVotes                     // the second run
	skipVotes                      // the third run, if the second one has failed
)

const undecidedText = "replicas have different values for the same series and time, and the answer may show a value that was refused: " +
	"start the nodes that do not answer, or ask for a shorter range or fewer series"

// votes records the different values that one run of a query has met.
type votes struct {
	mode     voteMode
	disputed atomic.Bool
	// leads has the bit n set if a value that is shown is on n more members than a rival.
	leads atomic.Uint64
}

// undecided reports whether a value that is shown may be a refused one, if some votes are missing.
func (v *votes) undecided(missing int) bool {
	return v.mode == skipVotes && v.disputed.Load() || bits.TrailingZeros64(v.leads.Load()) < min(missing, 64)
}

// lostVotes returns how many replicas of one part at most have a gap or are gone. Like silent ones, they may have
// acknowledged another value than the one that is shown.
func lostVotes(parts []coverage.Part) (most int) {
	for _, p := range parts {
		p.Targets = nil
		most = max(most, len(p.Replicas)-len(p.Stores(coverage.Whole, coverage.Silent)))
	}
	return most
}

// candidate is one of the values for a time.
type candidate struct {
	row     *chunkRow
	value   valueID
	members uint32 // a bit for each, as in chunk.members
}

// valueID identifies a value. It leaves out the buckets of a histogram, because chunks pad them differently.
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

// lead returns on how many more members c is than o, and whether they are rivals. Values that one member has
// both are no rivals: replicas accept several values for an older time.
func (c candidate) lead(o candidate) (n int, rivals bool) {
	return bits.OnesCount32(c.members) - bits.OnesCount32(o.members), c.members&o.members == 0
}

// choose returns the row that is shown at the time of greatest, which has the greatest value.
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

// mergeWithMembers is merge for a run that counts votes: it records the members that have each chunk.
func (s *replicaSet) mergeWithMembers() (size int64) {
	for i, from := range s.taken {
		for _, c := range from.at.chunks {
			c.members = 1 << (i % 32)
			s.merged = append(s.merged, c)
		}
	}
	s.merged = distinct(s.merged)
	for i, c := range s.merged {
		s.merged[i].data, size = s.bytes.keep(c.data...), size+int64(len(c.data))+chunkCost
	}
	s.current.chunks, s.current.votes = s.chunks.keep(s.merged...), &s.query.votes
	return size
}
