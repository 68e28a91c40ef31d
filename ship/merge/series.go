package merge

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/tsdb/vote"
)

// chunk is an input chunk. The waiting and shipped fields have one bit for each node that has the
// chunk in a block of that kind, and voters for each node that did not fetch it.
type chunk struct {
	chunks.Meta
	waiting, shipped, voters uint32
	voteOnly                 bool // whether only VoteOnly inputs have the chunk
}

func compareChunks(a, b chunk) int {
	if c := cmp.Or(cmp.Compare(a.MinTime, b.MinTime), cmp.Compare(a.MaxTime, b.MaxTime)); c != 0 {
		return c
	}
	return cmp.Or(cmp.Compare(a.Chunk.Encoding(), b.Chunk.Encoding()), bytes.Compare(a.Chunk.Bytes(), b.Chunk.Bytes()))
}

// series merges one series at a time, reusing its buffers.
type series struct {
	merge  Samples
	quorum int // see vote.Poll

	labels   labels.Labels
	deleted  tombstones.Intervals
	outvoted bool // whether dropOutvoted has removed a sample of any series

	nodes []string // nodes that have the series; a node's index is its bit in a chunk
	in    []chunk
	out   []chunks.Meta

	reader   sampleReader
	inBucket []sample
	verifier verifier
}

func (s *series) reset() { s.nodes, s.in, s.out = s.nodes[:0], s.in[:0], s.out[:0] }

func (s *series) add(m chunks.Meta, from *Input) {
	if m.Chunk.NumSamples() == 0 {
		return
	}
	i := slices.Index(s.nodes, from.Node)
	if i < 0 {
		i, s.nodes = len(s.nodes), append(s.nodes, from.Node)
	}
	c, bit := chunk{Meta: m, voteOnly: from.VoteOnly}, uint32(1)<<(i%32)
	if from.Shipped {
		c.shipped = bit
	} else {
		c.waiting = bit
	}
	if !from.Fetched {
		c.voters = bit
	}
	s.in = append(s.in, c)
}

// unshipped returns the samples that the bucket lacks, as sorted chunks that do not overlap. The
// input chunks must be sorted and distinct.
func (s *series) unshipped() ([]chunks.Meta, error) {
	for rest := s.in; len(rest) > 0; {
		n := overlapping(rest)
		group := rest[:n]
		rest = rest[n:]
		switch {
		case n == 1 && group[0].shipped == 0:
			s.out = append(s.out, group[0].Meta)
		case n > 1 && slices.ContainsFunc(group, func(c chunk) bool { return c.waiting != 0 }):
			merged, err := s.mergeGroup(group)
			if err == nil {
				err = s.verifier.verify(group, merged)
			}
			if err != nil {
				return nil, err
			}
			s.out = append(s.out, merged...)
		}
	}
	return s.out, nil
}

// distinct sorts chunks in place and combines identical chunks.
func distinct(all []chunk) []chunk {
	slices.SortFunc(all, compareChunks)
	out := all[:0]
	for _, c := range all {
		if n := len(out) - 1; n >= 0 && compareChunks(out[n], c) == 0 {
			out[n].waiting, out[n].shipped = out[n].waiting|c.waiting, out[n].shipped|c.shipped
			out[n].voters |= c.voters
			out[n].voteOnly = out[n].voteOnly && c.voteOnly
		} else {
			out = append(out, c)
		}
	}
	return out
}

// overlapping returns how many of the sorted chunks overlap the first, directly or through other
// chunks. The count includes the first chunk.
func overlapping(all []chunk) int {
	n, end := 1, all[0].MaxTime
	for ; n < len(all) && all[n].MinTime <= end; n++ {
		end = max(end, all[n].MaxTime)
	}
	return n
}

// mergeGroup decodes overlapping chunks and returns new chunks with the samples that a query of all
// of them returns, except for the samples that a query of the shipped chunks already returns. A
// timestamp that is in the bucket is therefore uploaded again only if another value now wins.
func (s *series) mergeGroup(group []chunk) (_ []chunks.Meta, err error) {
	var all, shipped []chunks.Meta
	for _, c := range group {
		if all, err = c.appendHeld(all, c.waiting|c.shipped); err != nil {
			return nil, err
		}
		if shipped, err = c.appendHeld(shipped, c.shipped); err != nil {
			return nil, err
		}
	}
	winners := s.merge(all)
	left := winners
	if len(shipped) > 0 {
		if s.inBucket, err = s.reader.appendAll(s.inBucket[:0], s.merge(shipped)); err != nil {
			return nil, err
		}
		left = &without{left, &s.reader, s.inBucket}
	}
	merged, err := encodeSamples(left)
	if votes, ok := winners.(interface{ Tied() bool }); ok && votes.Tied() {
		return nil, ErrTie
	}
	return merged, err
}

func encodeSamples(it chunkenc.Iterator) ([]chunks.Meta, error) {
	entry := &storage.SeriesEntry{SampleIteratorFn: func(chunkenc.Iterator) chunkenc.Iterator { return it }}
	return storage.ExpandChunks(storage.NewSeriesToChunkEncoder(entry).Iterator(nil))
}

// appendHeld appends the chunk as the given nodes hold it, in the form that Samples takes.
func (c chunk) appendHeld(to []chunks.Meta, nodes uint32) ([]chunks.Meta, error) {
	if c.Ref = chunks.ChunkRef(nodes & c.voters); c.Ref != 0 {
		to = append(to, c.Meta)
	}
	if nodes &^= c.voters; nodes == 0 {
		return to, nil
	}
	fetched, err := vote.AsCopy(c.Meta)
	fetched.Ref = chunks.ChunkRef(nodes)
	return append(to, fetched), err
}

// without is an iterator that skips the given samples. Only Next skips them, because the chunk
// encoder never calls Seek.
type without struct {
	chunkenc.Iterator
	reader *sampleReader
	skip   []sample // sorted by time
}

func (w *without) Next() chunkenc.ValueType {
	for {
		kind := w.Iterator.Next()
		if kind == chunkenc.ValNone {
			return kind
		}
		s := w.reader.at(w.Iterator, kind)
		for len(w.skip) > 0 && w.skip[0].t < s.t {
			w.skip = w.skip[1:]
		}
		if len(w.skip) == 0 || w.skip[0] != s {
			return kind
		}
	}
}
