package dedup

import (
	"cmp"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/tsdb/vote"
)

// Queries resolve conflicting values for a timestamp with the polls of package vote.
//
// A query does not normally know which members have a chunk, because they omit the chunks that the
// querying node has. A query that finds conflicting values therefore runs again and receives every
// chunk from every member.

// VoteMode determines how one run of a query handles conflicting values for a timestamp.
type VoteMode int

// The modes, in the order of a query's runs.
const (
	DetectDisputes VoteMode = iota // first run of a query: only detect conflicting values
	CountVotes                     // second run of a query: of conflicting values, choose the value that more members have
	SkipVotes                      // third run, if the second failed: of conflicting values, choose the greatest and warn
)

// maxTiedSeries is the number of series that a warning names.
const maxTiedSeries = 5

// Votes records the conflicting values that one run of a query has encountered.
type Votes struct {
	Mode     VoteMode
	Quorum   int // see vote.Poll
	Stores   int // number of the cluster's stores, including lost ones
	Disputed atomic.Bool

	mu      sync.Mutex
	closest []seriesLead // the series with the smallest leads, in ascending order
	// inBucket is true if only the bucket's blocks have some values without a majority, and onNodes if nodes have
	// conflicting values.
	inBucket, onNodes atomic.Bool
}

// Sources reports whether blocks in the bucket conflict with each other, and whether nodes have conflicting values.
func (v *Votes) Sources() (bucket, nodes bool) { return v.inBucket.Load(), v.onNodes.Load() }

// seriesLead is the smallest vote.Value.Lead of the values that were returned for a series.
type seriesLead struct {
	labels labels.Labels
	lead   int
}

func (v *Votes) record(ls labels.Labels, lead int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if i := slices.IndexFunc(v.closest, func(s seriesLead) bool { return labels.Equal(s.labels, ls) }); i >= 0 {
		v.closest[i].lead = min(v.closest[i].lead, lead)
	} else if n := len(v.closest); n < maxTiedSeries || compareLeads(seriesLead{ls, lead}, v.closest[n-1]) < 0 {
		v.closest = append(v.closest[:min(n, maxTiedSeries-1)], seriesLead{ls.Copy(), lead})
	}
	slices.SortFunc(v.closest, compareLeads)
}

// compareLeads orders equal leads by their labels, so that the order of concurrent reads does not matter.
func compareLeads(a, b seriesLead) int {
	return cmp.Or(cmp.Compare(a.lead, b.lead), labels.Compare(a.labels, b.labels))
}

// Undecided names some series for which the result might contain a value whose write was refused,
// given the number of replicas that could not vote.
func (v *Votes) Undecided(absent int) (series []string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, s := range v.closest {
		if s.lead < absent {
			series = append(series, vote.Name(s.labels))
		}
	}
	return series
}

// Tied reports whether the iterator has met conflicting values without a majority.
func (m *mergedIterator) Tied() bool { return m.votes != nil && len(m.votes.Undecided(0)) > 0 }

// IsRuling reports whether the chunk records a poll, which applies even if all members have the same chunks.
func (c Chunk) IsRuling() bool { return c.MinTime == c.MaxTime && vote.MarkOf(c.Data) >= vote.Tied }

// choose returns the chunk sequence whose value wins when replicas disagree at the current
// timestamp. The greatest argument is the sequence with the greatest value at that timestamp.
func (v *Votes) choose(ls labels.Labels, rows []*chunkRow, greatest *chunkRow) *chunkRow {
	poll, byValue := vote.Poll{Values: make([]vote.Value, 0, 4), Quorum: v.Quorum}, make([]*chunkRow, 0, 4)
	for _, l := range rows {
		if l.kind == chunkenc.ValNone || l.t != greatest.t {
			continue
		}
		if l.hasher == nil {
			l.hasher = &vote.Hasher{}
		}
		if i := poll.Add(l.hasher.At(l.it, l.kind), l.chunks[0].Members, l.chunks[0].Data); i == len(byValue) {
			byValue = append(byValue, l)
		} else if l.compare(byValue[i]) > 0 {
			byValue[i] = l
		}
	}
	if len(byValue) == 1 {
		return greatest
	}
	v.Disputed.Store(true)
	if v.Mode != CountVotes {
		if v.Mode == SkipVotes {
			v.onNodes.Store(true)
			v.record(ls, -1)
		}
		return greatest
	}
	poll.Count()
	best := -1
	for i, value := range poll.Values {
		if !value.Outvoted && (best < 0 || byValue[i].compare(byValue[best]) > 0) {
			best = i
		}
	}
	if !poll.IsOnlyInBucket() {
		v.onNodes.Store(true)
	} else if poll.Values[best].Lead < 0 {
		v.inBucket.Store(true)
	}
	lead := poll.Values[best].Lead
	if lead == 0 && bits.OnesCount32(poll.Voters()) == v.Stores { // a store with a gap has voted, so it cannot draw level
		lead = 1
	}
	v.record(ls, lead)
	return byValue[best]
}
