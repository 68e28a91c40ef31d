package diff

import (
	"cmp"
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/pace"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// Conflict is a counted poll on the different values of one series and timestamp.
type Conflict struct {
	vote.Poll
	Labels labels.Labels
	Time   int64

	sets   []int         // for each bit in the poll, the index of the node's series set
	chunks []chunks.Meta // for each value, a chunk that has it
	own    vote.Poll     // only the local values
}

// Conflicts calls f, in the order of labels and time, for each local sample in the given minutes whose
// timestamp has several values. There is one sorted set for each node, with marked copies, and the first
// set is the local one. A Conflict is valid until f returns.
func Conflicts(ctx context.Context, sets []storage.ChunkSeriesSet, in Minutes, f func(*Conflict) error) error {
	valid := make([]bool, len(sets))
	for i, set := range sets {
		valid[i] = set.Next()
	}
	var (
		throttle = pace.Throttle{Yields: true}
		samples  values
	)
	for ; valid[0] && ctx.Err() == nil; valid[0] = sets[0].Next() {
		throttle.Wait()
		ls := sets[0].At().Labels()
		var all []chunks.Meta // each Ref is the bit of the chunk's node
		var holders []int
		for i, set := range sets {
			for valid[i] && labels.Compare(set.At().Labels(), ls) < 0 {
				valid[i] = set.Next()
			}
			if err := set.Err(); err != nil {
				return err
			}
			if !valid[i] || !labels.Equal(set.At().Labels(), ls) {
				continue
			}
			own, err := appendChunks(nil, set.At(), in)
			if err != nil {
				return err
			}
			for _, c := range own {
				c.Ref = 1 << min(len(holders), 31)
				all = append(all, c)
			}
			holders = append(holders, i)
		}
		if len(overlapping(slices.Clone(all))) == 0 {
			continue
		}
		if err := samples.read(all, in); err != nil {
			return err
		}
		for group := range samples.conflicts {
			c := &Conflict{Labels: ls, Time: group[0].t, sets: holders}
			c.count(group, all)
			if len(c.own.Values) == 0 {
				continue
			}
			if err := f(c); err != nil {
				return err
			}
		}
	}
	return cmp.Or(ctx.Err(), sets[0].Err())
}

func (c *Conflict) count(samples []sample, all []chunks.Meta) {
	for _, s := range samples {
		m := all[s.chunk]
		if c.Add(s.value, uint32(m.Ref), m.Chunk.Bytes()) == len(c.chunks) {
			c.chunks = append(c.chunks, m)
		}
		if m.Ref == 1 {
			c.own.Add(s.value, 1, m.Chunk.Bytes())
		}
	}
	c.Count()
}

// Sets converts a set of nodes in the poll to the indexes of their series sets.
func (c *Conflict) Sets(nodes uint32) (indexes []int) {
	for bit, i := range c.sets {
		if nodes>>bit&1 != 0 {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// Nodes returns the nodes in the poll whose series sets, given by index, match a condition.
func (c *Conflict) Nodes(matches func(set int) bool) (nodes uint32) {
	for bit, i := range c.sets {
		if matches(i) {
			nodes |= 1 << min(bit, 31)
		}
	}
	return nodes
}

// Recount counts the poll again, with what vote.Poll may know about the replicas.
func (c *Conflict) Recount(quorum int, epochs []vote.Epoch) {
	c.Quorum, c.Epochs = quorum, epochs
	c.Count()
}

// Decided reports whether the result stands although the given number of replicas could not vote.
func (c *Conflict) Decided(absent int) bool {
	return !slices.ContainsFunc(c.Values, func(v vote.Value) bool { return !v.Outvoted && v.Lead < absent })
}

// Rulings returns the chunks that the local store needs in order to reflect the result.
func (c *Conflict) Rulings(absent int) (out []chunks.Meta, _ error) {
	var outvoted []uint64
	decided, mustRemove := c.Decided(absent), false
	for _, v := range c.Values {
		own := c.ownValue(v.Hash)
		mustRemove = mustRemove || own.Tied || v.Outvoted && own.Holders != 0
		if v.Outvoted {
			outvoted = append(outvoted, v.Hash)
		}
	}
	for i, v := range c.Values {
		own, doubtful := c.ownValue(v.Hash), v.Outvoted || v.Lead < absent
		if !decided && v.Won && own.Holders == 0 { // next to a copy of the earlier winner, the local value would lose the next poll
			doubtful = true
		}
		mark, losers := vote.Copy, []uint64(nil)
		switch {
		case doubtful && (decided || own.Tied || c.hasWon()):
			continue
		case doubtful:
			mark = vote.Tied
		case decided && (mustRemove || len(outvoted) > 0 && own.Voters == 0): // a copy needs the result once the voters have left
			mark, losers = vote.Won, outvoted
		case own.Holders != 0:
			continue
		}
		ruling, err := mark.Ruling(c.chunks[i], c.Time, losers...)
		if err != nil {
			return nil, err
		}
		out = append(out, ruling)
	}
	return out, nil
}

// hasWon reports whether the local store has a ruling that would hide a new record of a tie.
func (c *Conflict) hasWon() bool {
	return slices.ContainsFunc(c.own.Values, func(v vote.Value) bool { return v.Won })
}

func (c *Conflict) ownValue(hash uint64) vote.Value {
	if i := slices.IndexFunc(c.own.Values, func(v vote.Value) bool { return v.Hash == hash }); i >= 0 {
		return c.own.Values[i]
	}
	return vote.Value{}
}
