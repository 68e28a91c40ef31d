package merge

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/vote"
)

// ErrOutvoted indicates that a block must not be uploaded as it is.
var ErrOutvoted = errors.New("the majority of the replicas has another value")

// Check returns ErrOutvoted if the VoteOnly inputs make Write omit a value. It needs no disk space.
func Check(ctx context.Context, inputs []Input, o Options) error {
	return eachSeries(ctx, inputs, o, func() int64 { return 0 }, func(s *series) error {
		if s.outvoted {
			return ErrOutvoted
		}
		return nil
	})
}

// dropOutvoted counts the votes of all chunks, and then removes the voteOnly chunks and the outvoted
// samples of the others.
func (s *series) dropOutvoted(o Options) error {
	var kept []chunk
	for rest := distinct(s.in); len(rest) > 0; {
		group := rest[:overlapping(rest)]
		rest = rest[len(group):]
		polls, err := s.polls(group)
		for _, c := range group {
			if err == nil && !c.voteOnly {
				kept, err = s.appendKept(kept, c.Meta, polls, o)
			}
		}
		if err != nil {
			return err
		}
	}
	s.in = kept
	return nil
}

// polls returns the counted polls of overlapping chunks, for the timestamps that have several values.
func (s *series) polls(group []chunk) (map[int64]*vote.Poll, error) {
	if len(group) == 1 {
		return map[int64]*vote.Poll{}, nil
	}
	polls, err := s.allPolls(group)
	maps.DeleteFunc(polls, func(_ int64, p *vote.Poll) bool { return len(p.Values) == 1 })
	return polls, err
}

// allPolls returns a counted poll for each timestamp of the chunks.
func (s *series) allPolls(group []chunk) (map[int64]*vote.Poll, error) {
	polls := map[int64]*vote.Poll{}
	var samples []sample
	for _, c := range group {
		held, err := c.appendHeld(nil, c.waiting|c.shipped)
		if err != nil {
			return nil, err
		}
		if samples, err = s.reader.appendAll(samples[:0], c.Chunk.Iterator(nil)); err != nil {
			return nil, err
		}
		for _, at := range samples {
			if polls[at.t] == nil {
				polls[at.t] = &vote.Poll{Quorum: s.quorum}
			}
			for _, m := range held {
				polls[at.t].Add(at.value, uint32(m.Ref), m.Chunk.Bytes())
			}
		}
	}
	for _, p := range polls {
		p.Count()
	}
	return polls, nil
}

// appendKept appends the samples of c that have not lost their poll, as waiting chunks of one node. It
// keeps a value that absent nodes could still make the winner, because later merges assume that the
// bucket has it.
func (s *series) appendKept(to []chunk, c chunks.Meta, polls map[int64]*vote.Poll, o Options) (_ []chunk, err error) {
	var samples, lost []sample
	if len(polls) > 0 {
		if samples, err = s.reader.appendAll(nil, c.Chunk.Iterator(nil)); err != nil {
			return nil, err
		}
	}
	for _, at := range samples {
		switch p := polls[at.t]; {
		case p == nil:
		case slices.ContainsFunc(p.Values, func(v vote.Value) bool { return !v.Outvoted && v.Lead < o.Absent }):
			if o.AwaitVotes {
				return nil, ErrTie
			}
		case slices.ContainsFunc(p.Values, func(v vote.Value) bool { return v.Outvoted && v.Hash == at.value }):
			lost = append(lost, at)
		}
	}
	left := []chunks.Meta{c}
	if len(lost) > 0 {
		s.outvoted = true
		left, err = encodeSamples(&without{c.Chunk.Iterator(nil), &s.reader, lost})
	}
	for _, m := range left {
		to = append(to, chunk{Meta: m, waiting: 1, voters: 1})
	}
	return to, err
}
