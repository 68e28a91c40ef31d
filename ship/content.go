package ship

import (
	"cmp"
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/pace"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// hashSamples sets c.Fingerprint for the block in dir, and c.Values if it is imported. It calls progress for each series.
func hashSamples(ctx context.Context, c *catalogue.Content, dir string, imported bool, progress func()) error {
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

// contentOfUpload describes the block in dir, which is a part of a build.
func (s *Shipper) contentOfUpload(ctx context.Context, dir string, j job, of built) (c catalogue.Content, err error) {
	for _, r := range j.filter.records {
		c.Filtered = max(c.Filtered, r.Final)
	}
	applied := deletionsIn(j.filter.records)
	span := catalogue.Block{MinTime: j.Window.MinTime, MaxTime: j.Window.MaxTime}
	if s.cfg.Uploads != nil && slices.ContainsFunc(applied, func(d Deletion) bool { return d.isFinalFor(&span) }) {
		c.FilteredBy = s.cfg.Uploads.instance()
		c.ErasedBy = applied.erasedBy(span)
	}
	hasWaiting := len(of.parts) == 1 && !of.omitsWaiting && !slices.ContainsFunc(of.inputs, func(in input) bool { return in.voteOnly })
	for i, in := range slices.DeleteFunc(slices.Clone(of.inputs), func(in input) bool { return in.voteOnly }) {
		c.Inputs = append(c.Inputs, in.originalsIn(j.Window, hasWaiting && !in.Shipped)...)
		if i == 0 {
			c.AlsoIn = in.AlsoIn
		}
		c.AlsoIn = c.AlsoIn.Intersect(in.AlsoIn)
		c.Again = c.Again || in.Lost || (in.AlsoIn != "" && !in.Shipped)
	}
	c.Inputs = catalogue.JoinInputs(c.Inputs)
	err = hashSamples(ctx, &c, dir, false, func() { s.progress.Add(1) })
	return c, err
}

// originalsIn returns an input's entries in the Content.Inputs of a window's upload. hasAll is true if the upload has all
// the input's samples of the window.
func (in input) originalsIn(w Window, hasAll bool) (out []catalogue.Input) {
	originals := blockdir.ParseOriginals(in.Originals)
	if originals == nil {
		return []catalogue.Input{catalogue.InputOf(in.ID.String(), hasAll && !in.Longer)}
	}
	for _, o := range originals {
		if !in.Longer || w.overlaps(o.MinTime, o.MaxTime) {
			out = append(out, catalogue.InputOf(o.ID, hasAll && w.contains(Part{o.MinTime, o.MaxTime})))
		}
	}
	return out
}

// describeOutput sets the Content and Author of a rewrite, whose files are in dir.
func (t *tenantRewriter) describeOutput(ctx context.Context, m *Meta, dir string, inputs []*download) (err error) {
	c := catalogue.Content{Filtered: t.of.Deletions.LastFinal(), Again: true, AlsoIn: inputs[0].meta.Content.AlsoIn}
	var samples uint64
	var local [][]catalogue.Input
	var blocks []catalogue.Block
	allKnown := true
	own := catalogue.Header{Instance: t.of.Instance, Copies: t.of.Copies}
	for _, in := range inputs {
		from := in.meta.Content
		local = append(local, from.Inputs)
		block := in.Block
		block.Content = from // a catalogue of release 0.7.0 lacks it
		blocks = append(blocks, block)
		samples += in.meta.Stats.NumSamples
		allKnown = allKnown && from.Fingerprint != 0 && (from.Values != 0) == inputs[0].Imported
		c.Fingerprint += from.Fingerprint
		c.Values += from.Values
		c.Filtered = max(c.Filtered, from.Filtered)
		if own.IsCopy(from.FilteredBy) { // a copy may have begun before this instance
			c.FilteredBy = from.FilteredBy
		} else if !own.IsCopy(c.FilteredBy) {
			c.FilteredBy = max(c.FilteredBy, from.FilteredBy)
		}
		c.Again = c.Again && from.Again
		c.AlsoIn = c.AlsoIn.Intersect(from.AlsoIn)
		m.Author = max(m.Author, in.Author)
	}
	c.Inputs = catalogue.JoinInputs(local...)
	shrunk := m.Stats.NumSamples != samples
	hasDeleted := func(in *download) bool {
		found, err := in.filter.search(ctx, in.dir, true)
		return err != nil || len(found.samples) > 0
	}
	// An erasure does not make a copy's block trustworthy.
	if shrunk && !own.IsCopy(m.Author) && slices.ContainsFunc(inputs, hasDeleted) {
		m.Author = t.of.Instance
	}
	if m.Author != 0 || c.FilteredBy != 0 {
		c.ErasedBy = t.of.Deletions.erasedBy(blocks...)
	}
	if shrunk || !allKnown {
		err = hashSamples(ctx, &c, dir, inputs[0].Imported, func() {})
	}
	m.Content = c
	return err
}
