package diff

import (
	"context"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// A Digest sums up the samples of one minute.
type Digest struct {
	Samples uint64
	Sum     uint64 // of a hash of each sample
}

// everySeries matches all series.
var everySeries = labels.MustNewMatcher(labels.MatchEqual, "", "")

// Series selects all series of a querier with samples in some minutes, ordered by labels, with
// their chunks as they are stored.
func Series(ctx context.Context, q storage.ChunkQuerier, in Minutes) storage.ChunkSeriesSet {
	mint, maxt := in.Range()
	return q.Select(ctx, true, &storage.SelectHints{Start: mint, End: maxt, DisableTrimming: true, Func: tsdb.AsStored}, everySeries)
}

// DigestOf sums up the samples of some minutes, by Unix minute. chosen gets the hash of a series'
// labels, and says whether it counts.
func DigestOf(ctx context.Context, set storage.ChunkSeriesSet, in Minutes, chosen func(hash uint64) bool) (map[int64]Digest, error) {
	var samples points
	return sumSeries(ctx, set, in, chosen, func(all []Digest, hash uint64, series []chunks.Meta) error {
		if err := samples.read(series, in); err != nil {
			return err
		}
		for _, t := range samples.all {
			d := &all[MinuteOf(t)-in.first]
			d.Samples++
			d.Sum += hashOf(hash, t)
		}
		return nil
	})
}

// ChunkDigestOf is like DigestOf, but sums up the bytes of the chunks that touch each minute, and counts
// chunks. It decodes nothing. Equal digests imply equal samples, but equal samples may be in different
// chunks. Replicas of different releases compare the sums: the function never changes.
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

// sumSeries calls add with the hash and the chunks of each chosen series. all has a digest for each minute
// from the first one of the set.
func sumSeries(ctx context.Context, set storage.ChunkSeriesSet, in Minutes, chosen func(hash uint64) bool,
	add func(all []Digest, hash uint64, series []chunks.Meta) error,
) (_ map[int64]Digest, err error) {
	all := make([]Digest, len(in.has))
	var (
		series   []chunks.Meta
		throttle pace.Throttle
	)
	for set.Next() {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		throttle.Wait()
		s := set.At()
		hash := s.Labels().Hash()
		if !chosen(hash) {
			continue
		}
		if series, err = appendChunks(series[:0], s, in); err != nil {
			return nil, err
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

// hashOf mixes the hash of a series with a time, so that each bit of both changes about half of
// the result's. Replicas of different releases compare the sums: the function never changes.
func hashOf(series uint64, t int64) uint64 {
	h := series ^ uint64(t)*0x9e3779b97f4a7c15
	h = (h ^ h>>32) * 0xd6e8feb86659fd93
	h = (h ^ h>>32) * 0xd6e8feb86659fd93
	return h ^ h>>32
}
