package diff

import (
	"context"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/pace"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// A Digest summarizes the samples of one minute, so that replicas can compare them.
type Digest struct {
	Samples uint64
	Sum     uint64 // sum of the hashes of the samples' series and timestamps
	// Values is like Sum, but also covers each distinct value. Tied reports whether a poll found no
	// majority for a value. ChunkDigestOf does not set Values.
	Values uint64
	Tied   bool
	// Copies counts the samples in chunks that are marked as a vote.Copy. ChunkDigestOf does not set it.
	Copies uint64
}

// everySeries matches all series.
var everySeries = labels.MustNewMatcher(labels.MatchEqual, "", "")

// Series selects all series that have samples in the given one-minute intervals, sorted by labels,
// with their chunks exactly as stored.
func Series(ctx context.Context, q storage.ChunkQuerier, in Minutes) storage.ChunkSeriesSet {
	mint, maxt := in.Range()
	return q.Select(ctx, true, &storage.SelectHints{Start: mint, End: maxt, DisableTrimming: true, Func: tsdb.AsStored}, everySeries)
}

// DigestOf returns a digest of the samples in each of the given one-minute intervals, keyed by minutes
// since the Unix epoch. It includes only the series whose label hash the given function accepts.
func DigestOf(ctx context.Context, set storage.ChunkSeriesSet, in Minutes, chosen func(hash uint64) bool) (map[int64]Digest, error) {
	var samples values
	var isCopy []bool // by chunk
	return sumSeries(ctx, set, in, chosen, func(all []Digest, hash uint64, series []chunks.Meta) error {
		if err := samples.read(series, in); err != nil {
			return err
		}
		isCopy = isCopy[:0]
		for _, c := range series {
			isCopy = append(isCopy, vote.MarkOf(c.Chunk.Bytes()) == vote.Copy)
		}
		for i, s := range samples.all {
			d, sum := &all[MinuteOf(s.t)-in.first], hashOf(hash, s.t)
			if i == 0 || samples.all[i-1].t != s.t {
				d.Samples++
				d.Sum += sum
				if isCopy[s.chunk] {
					d.Copies++
				}
			} else if samples.all[i-1].value == s.value {
				continue
			}
			d.Values += hashOf(sum, int64(s.value))
		}
		return nil
	})
}

// ChunkDigestOf is like DigestOf, but hashes and counts the chunks that overlap each one-minute
// interval, without decoding them. Equal digests imply equal samples. The reverse does not hold,
// because equal samples may be split into different chunks. Replicas of different releases compare
// these digests, so the computation must never change.
func ChunkDigestOf(ctx context.Context, set storage.ChunkSeriesSet, in Minutes, chosen func(hash uint64) bool) (map[int64]Digest, error) {
	return sumSeries(ctx, set, in, chosen, func(all []Digest, hash uint64, series []chunks.Meta) error {
		for _, c := range series {
			sum := hashOf(hash+uint64(c.Chunk.Encoding()), int64(xxhash.Sum64(c.Chunk.Bytes())))
			for k, last := in.indexes(c.MinTime, c.MaxTime); k <= last; k++ {
				if in.has[k] {
					all[k].Samples++
					all[k].Sum += sum
				}
			}
		}
		return nil
	})
}

// sumSeries computes a digest for each of the given one-minute intervals. It calls the add callback
// with the hash and the chunks of each series that the filter accepts. The callback updates a slice
// with one digest per minute, whose index 0 is the first interval.
func sumSeries(ctx context.Context, set storage.ChunkSeriesSet, in Minutes, chosen func(hash uint64) bool,
	add func(all []Digest, hash uint64, series []chunks.Meta) error,
) (_ map[int64]Digest, err error) {
	all := make([]Digest, len(in.has))
	var (
		series   []chunks.Meta
		throttle = pace.Throttle{Yields: true}
	)
	for set.Next() {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		throttle.Step(ctx)
		s := set.At()
		hash := s.Labels().Hash()
		if !chosen(hash) {
			continue
		}
		if series, err = appendChunks(series[:0], s, in); err != nil {
			return nil, err
		}
		for _, c := range series {
			if c.MinTime == c.MaxTime && vote.MarkOf(c.Chunk.Bytes()) == vote.Tied {
				all[MinuteOf(c.MinTime)-in.first].Tied = true
			}
		}
		if err := add(all, hash, series); err != nil {
			return nil, err
		}
	}
	if err := set.Err(); err != nil {
		return nil, err
	}
	out := map[int64]Digest{}
	for k, d := range all {
		if d.Samples > 0 {
			out[in.first+int64(k)] = d
		}
	}
	return out, nil
}

// hashOf mixes a series hash with a timestamp, so that flipping any input bit changes about half of
// the result's bits. Replicas of different releases compare sums of these hashes, so the function
// must never change.
func hashOf(series uint64, t int64) uint64 {
	h := series ^ uint64(t)*0x9e3779b97f4a7c15
	h = (h ^ h>>32) * 0xd6e8feb86659fd93
	h = (h ^ h>>32) * 0xd6e8feb86659fd93
	return h ^ h>>32
}
