package vote

import (
	"fmt"
	"math"
	"math/bits"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
)

// Poll holds the values of one series and timestamp. Its sets of nodes have one bit per node.
type Poll struct {
	Values []Value
	// Quorum is the write quorum, or 0 if it is unknown. Values that both have that many voters are tied.
	Quorum int
	// Epochs, if known, lists all epochs in which the sample can have been written.
	Epochs []Epoch

	outvoted []uint64 // values that lost an earlier poll
	tied     uint32   // nodes that have a Tied ruling
	won      uint32   // nodes that have a Won ruling
}

// An Epoch describes the replicas of a series in one period.
type Epoch struct {
	Replicas uint32
	// Absent counts the other replicas that may have had any value.
	Absent, Quorum int
	// Copies counts the nodes that have copied all acknowledged samples of the epoch. Copiers has those that are in the poll.
	Copies  int
	Copiers uint32
}

// Value is one of the values in a poll.
type Value struct {
	Hash uint64 // see Hasher
	// Voters received the value from a sender, or have a ruling that it won. Holders also includes
	// the nodes with a Copy.
	Voters, Holders uint32
	// Tied and Won report whether any node has such a ruling for the value.
	Tied, Won bool

	// Outvoted is set by Count if the value must not be returned.
	Outvoted bool
	// Lead is set by Count to the number of replicas that may be absent without putting the value in
	// doubt. It is negative if the value has no majority.
	Lead int
}

// Add records that some nodes have a value in the given encoded chunk, and returns its index in Values.
func (p *Poll) Add(hash uint64, nodes uint32, chunk []byte) int {
	i := slices.IndexFunc(p.Values, func(v Value) bool { return v.Hash == hash })
	if i < 0 {
		i, p.Values = len(p.Values), append(p.Values, Value{Hash: hash})
	}
	switch mark, outvoted := parseMark(chunk); mark {
	case Won:
		p.Values[i].Won, p.outvoted = true, append(p.outvoted, outvoted...)
		p.won |= nodes
		fallthrough
	case Original:
		p.Values[i].Voters |= nodes
		fallthrough
	case Copy:
		p.Values[i].Holders |= nodes
	case Tied:
		p.Values[i].Tied, p.tied = true, p.tied|nodes
	}
	return i
}

// Voters returns the nodes that vote for any value.
func (p *Poll) Voters() (nodes uint32) {
	for _, v := range p.Values {
		nodes |= v.Voters
	}
	return nodes
}

// IsOnlyInBucket reports whether no node has any of the values.
func (p *Poll) IsOnlyInBucket() bool {
	return !slices.ContainsFunc(p.Values, func(v Value) bool { return !v.isOnlyInBucket() })
}

// Abstainers returns the nodes that have only the record of a tie. Such a node may have lost its vote
// in a gap that is now closed, so Count deducts it from the lead.
func (p *Poll) Abstainers() uint32 { return p.tied &^ p.Voters() }

// Count sets Outvoted and Lead of each value. At least one value is not outvoted. Several remain if
// they are tied, or if replicas have accepted all of them, as they do for an out-of-order timestamp.
func (p *Poll) Count() {
	hasLost := func(v Value) bool { return !v.Won && slices.Contains(p.outvoted, v.Hash) }
	for i := range p.Values {
		v := &p.Values[i]
		if v.Outvoted, v.Lead = hasLost(*v), math.MaxInt; v.Outvoted {
			continue
		}
		for _, o := range p.Values {
			if o.Hash != v.Hash && !hasLost(o) && (!v.Won || slices.Contains(p.outvoted, v.Hash)) {
				lead, outvoted := p.compare(*v, o)
				v.Lead, v.Outvoted = min(v.Lead, lead), v.Outvoted || outvoted && !v.Won
			}
		}
		if v.Tied && !v.Won && size(v.Voters) < 2 {
			v.Lead = -1
		}
	}
}

// compare returns the lead of v over o, and whether o outvotes v.
func (p *Poll) compare(v, o Value) (lead int, outvoted bool) {
	switch {
	case v.Holders&o.Holders != 0: // a node has both values, so both may have been acknowledged
		lead = margin(v, o)
		if other := margin(o, v); other < 0 {
			return min(lead, -other), false
		}
		return lead, lead < 0
	case v.isOnlyInBucket() && o.isOnlyInBucket() && !o.isPlaceholder(): // an upload found no majority
		return -1, false
	case v.isOnlyInBucket() || o.isOnlyInBucket():
		lead = size(v.Holders) - size(o.Holders)
		return lead, lead < 0
	}
	votes, against := size(v.Voters), size(o.Voters)
	switch mine, theirs := p.mayBeAcknowledged(v), p.mayBeAcknowledged(o); {
	case mine && !theirs && votes >= 2:
		return math.MaxInt, false
	case theirs && !mine && against >= 2:
		return -1, true
	case p.Quorum >= 2 && min(votes, against) >= p.Quorum:
		return -1, false
	case votes <= against || votes < 2:
		return -1, votes < against
	}
	// Missing votes must not be able to draw level: with voters from several epochs, the smaller group can be the quorum.
	return votes - against - size(p.Abstainers()) - 1, false
}

// mayBeAcknowledged reports false if a value cannot have had a quorum in any epoch. A node of no known epoch counts in each.
func (p *Poll) mayBeAcknowledged(v Value) bool {
	nodes := v.Voters | p.Abstainers()
	unknown := nodes
	for _, e := range p.Epochs {
		unknown &^= e.Replicas
	}
	holders := v.Holders | p.won // a node with a Won ruling records no later tie, so it may lack a value that it has seen
	if v.Tied {
		holders |= p.tied
	}
	return len(p.Epochs) == 0 || slices.ContainsFunc(p.Epochs, func(e Epoch) bool {
		return size(nodes&e.Replicas|unknown)+e.Absent >= e.Quorum && size(holders&e.Copiers) == e.Copies
	})
}

// margin returns how many more nodes vote for v than have only o.
func margin(v, o Value) int {
	against := size(o.Voters &^ v.Holders)
	if against == 0 || o.isPlaceholder() {
		return math.MaxInt
	}
	return size(v.Voters) - against
}

// isPlaceholder reports whether v may be a stale marker or a series' initial zero, after which replicas
// accept a real value.
func (v Value) isPlaceholder() bool { return v.Hash == 0 || v.Hash == value.StaleNaN }

func (v Value) isOnlyInBucket() bool { return v.Holders == 0 && !v.Tied }

func size(nodes uint32) int { return bits.OnesCount32(nodes) }

// Outdated returns, after Count, the nodes that have an outvoted value or the record of a tie.
func (p *Poll) Outdated() uint32 {
	nodes := p.tied
	for _, v := range p.Values {
		if v.Outvoted {
			nodes |= v.Holders
		}
	}
	return nodes
}

// Name returns a series' labels for a warning, truncated to 1,000 characters.
func Name(ls labels.Labels) string { return fmt.Sprintf("%.1000s", ls) }
