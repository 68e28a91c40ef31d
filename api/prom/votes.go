package prom

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// Queries resolve conflicting values for a timestamp with the polls of package vote.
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

func undecidedText(series ...string) string {
	return "replicas have different values for the same series and timestamp, and the result may contain a value that was refused: " +
		"no majority is known for " + strings.Join(series, ", ") + "; start the nodes that are not responding, or ask for a shorter range or fewer series"
}

// maxTiedSeries is the number of series that a warning names.
const maxTiedSeries = 5

// votes records the conflicting values that one run of a query has encountered.
type votes struct {
	mode     voteMode
	disputed atomic.Bool

	mu      sync.Mutex
	closest []seriesLead // the series with the smallest leads, in ascending order
}

// seriesLead is the smallest vote.Value.Lead of the values that were returned for a series.
type seriesLead struct {
	labels labels.Labels
	lead   int
}

func (v *votes) record(ls labels.Labels, lead int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if i := slices.IndexFunc(v.closest, func(s seriesLead) bool { return labels.Equal(s.labels, ls) }); i >= 0 {
		v.closest[i].lead = min(v.closest[i].lead, lead)
	} else if n := len(v.closest); n < maxTiedSeries || lead < v.closest[n-1].lead {
		v.closest = append(v.closest[:min(n, maxTiedSeries-1)], seriesLead{ls.Copy(), lead})
	}
	slices.SortStableFunc(v.closest, func(a, b seriesLead) int { return cmp.Compare(a.lead, b.lead) })
}

// undecided names some series for which the result might contain a value whose write was refused,
// given the number of replicas that could not vote.
func (v *votes) undecided(absent int) (series []string) {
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
func (m *mergedIterator) Tied() bool { return m.votes != nil && len(m.votes.undecided(0)) > 0 }

// isRuling reports whether the chunk records a poll, which applies even if all members have the same chunks.
func (c chunk) isRuling() bool { return c.mint == c.maxt && vote.MarkOf(c.data) >= vote.Tied }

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

// choose returns the chunk sequence whose value wins when replicas disagree at the current
// timestamp. The greatest argument is the sequence with the greatest value at that timestamp.
func (v *votes) choose(ls labels.Labels, rows []*chunkRow, greatest *chunkRow) *chunkRow {
	poll, byValue := vote.Poll{Values: make([]vote.Value, 0, 4)}, make([]*chunkRow, 0, 4)
	for _, l := range rows {
		if l.kind == chunkenc.ValNone || l.t != greatest.t {
			continue
		}
		if l.hasher == nil {
			l.hasher = &vote.Hasher{}
		}
		if i := poll.Add(l.hasher.At(l.it, l.kind), l.chunks[0].members, l.chunks[0].data); i == len(byValue) {
			byValue = append(byValue, l)
		} else if l.compare(byValue[i]) > 0 {
			byValue[i] = l
		}
	}
	if len(byValue) == 1 {
		return greatest
	}
	if v.disputed.Store(true); v.mode != countVotes {
		if v.mode == skipVotes {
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
	v.record(ls, poll.Values[best].Lead)
	return byValue[best]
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
