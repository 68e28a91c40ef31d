package layout

import (
	"cmp"
	"context"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/pace"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// HashSamples sets c.Fingerprint for the block in dir, and c.Values if it is imported. It calls progress for each series.
func HashSamples(ctx context.Context, c *catalogue.Content, dir string, imported bool, progress func()) error {
	block, err := blockdir.Open(dir)
	if err != nil {
		return err
	}
	defer block.Close()
	c.Fingerprint = 0
	c.Values = 0
	var hasher vote.Hasher
	var throttle pace.Throttle
	var metas chunks.Iterator
	var samples chunkenc.Iterator
	all := block.AllSeries(ctx)
	for ctx.Err() == nil && all.Next() {
		throttle.Wait()
		progress()
		series := labels.StableHash(all.At().Labels())
		for metas = all.At().Iterator(metas); metas.Next(); {
			samples = metas.At().Chunk.Iterator(samples)
			for kind := samples.Next(); kind != chunkenc.ValNone; kind = samples.Next() {
				hash := hashSample(series, samples.AtT())
				c.Fingerprint += hash
				if imported {
					c.Values += hashSample(hash, int64(hasher.At(samples, kind)))
				}
			}
		}
		if err := metas.Err(); err != nil {
			return err
		}
	}
	return cmp.Or(ctx.Err(), all.Err())
}

// hashSample is part of the bucket's format. It uses the constants of SplitMix64.
func hashSample(series uint64, t int64) uint64 {
	h := series + uint64(t)*0x9e3779b97f4a7c15
	h = (h ^ (h >> 30)) * 0xbf58476d1ce4e5b9
	h = (h ^ (h >> 27)) * 0x94d049bb133111eb
	return h ^ (h >> 31)
}
