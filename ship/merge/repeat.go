package merge

import (
	"cmp"
	"math/bits"
	"slices"

	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/vote"
)

// output returns no chunks if the bucket has all samples of the series, and otherwise the whole series.
// The result is valid until the next reset.
func (s *series) output(o Options) ([]chunks.Meta, error) {
	s.in = distinct(s.in)
	fresh, err := s.unshipped()
	if err != nil || len(fresh) == 0 || !slices.ContainsFunc(s.in, isShipped) {
		return fresh, err
	}
	var whole []chunks.Meta
	for rest := s.in; len(rest) > 0; {
		group := rest[:overlapping(rest)]
		rest = rest[len(group):]
		n := 0
		for n < len(fresh) && (len(rest) == 0 || fresh[n].MinTime < rest[0].MinTime) {
			n++
		}
		more, err := s.withShipped(group, fresh[:n], o)
		if err != nil {
			return nil, err
		}
		whole, fresh = append(whole, more...), fresh[n:]
	}
	return whole, nil
}

func isShipped(c chunk) bool { return c.shipped != 0 }

// omitsWaiting reports whether a timestamp of a waiting chunk is missing from the series' output.
func (s *series) omitsWaiting(output []chunks.Meta) (_ bool, err error) {
	if !slices.ContainsFunc(s.in, isShipped) {
		return false, nil
	}
	var written, waiting []sample
	for _, c := range output {
		if written, err = s.reader.appendAll(written, c.Chunk.Iterator(nil)); err != nil {
			return false, err
		}
	}
	for _, c := range s.in {
		if c.waiting == 0 {
			continue
		}
		if waiting, err = s.reader.appendAll(waiting[:0], c.Chunk.Iterator(nil)); err != nil {
			return false, err
		}
		for _, at := range waiting {
			_, found := slices.BinarySearchFunc(written, at.t, func(w sample, t int64) int { return cmp.Compare(w.t, t) })
			if !found {
				return true, nil
			}
		}
	}
	return false, nil
}

// withShipped returns the unshipped samples of overlapping chunks, given as fresh, together with their
// shipped samples that may be repeated.
func (s *series) withShipped(group []chunk, fresh []chunks.Meta, o Options) ([]chunks.Meta, error) {
	if !slices.ContainsFunc(group, isShipped) {
		return fresh, nil
	}
	if c := group[0]; len(group) == 1 && o.Repeat.includes(c.MinTime) && o.Repeat.includes(c.MaxTime) &&
		bits.OnesCount32(c.voters) >= o.Repeat.Quorum && vote.MarkOf(c.Chunk.Bytes()) == vote.Original {
		return []chunks.Meta{c.Meta}, nil
	}
	polls, err := s.allPolls(group)
	if err != nil {
		return nil, err
	}
	var all []chunks.Meta
	for _, c := range group {
		if all, err = c.appendHeld(all, c.waiting|c.shipped); err != nil {
			return nil, err
		}
	}
	var needed []sample
	for _, c := range fresh {
		if needed, err = s.reader.appendAll(needed, c.Chunk.Iterator(nil)); err != nil {
			return nil, err
		}
	}
	winners, err := s.reader.appendAll(nil, s.merge(all))
	if err != nil {
		return nil, err
	}
	var omitted []sample
	for _, at := range winners {
		if len(needed) > 0 && needed[0].t == at.t {
			needed = needed[1:]
		} else if !o.Repeat.includes(at.t) || !o.isAcknowledged(polls[at.t], at.value) {
			omitted = append(omitted, at)
		}
	}
	out, err := encodeSamples(&without{s.merge(all), &s.reader, omitted})
	if err != nil {
		return nil, err
	}
	return out, s.verifier.verify(group, out)
}

func (r Repeat) includes(t int64) bool { return r.MinTime <= t && t < r.MaxTime }

// isAcknowledged reports whether a value has won a counted poll, and has a ruling or a quorum. Fetched
// copies count only if no other value is known and the absent nodes are too few to have acknowledged one.
func (o Options) isAcknowledged(p *vote.Poll, hash uint64) bool {
	return p != nil && slices.ContainsFunc(p.Values, func(v vote.Value) bool {
		nodes := v.Voters
		if len(p.Values) == 1 && o.Absent < o.Repeat.Quorum {
			nodes = v.Holders
		}
		return v.Hash == hash && !v.Outvoted && v.Lead >= 0 && (v.Won || bits.OnesCount32(nodes) >= o.Repeat.Quorum)
	})
}
