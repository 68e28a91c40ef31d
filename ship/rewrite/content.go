package rewrite

import (
	"context"
	"errors"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
)

// describeOutput sets the Content and Author of a rewrite, whose files are in dir.
func (t *tenantRewriter) describeOutput(ctx context.Context, m *layout.Meta, dir string, inputs []*layout.Download) (err error) {
	c := catalogue.Content{Filtered: t.of.Deletions.LastFinal(), Again: true, AlsoIn: inputs[0].Meta.Content.AlsoIn}
	var samples uint64
	var local [][]catalogue.Input
	var blocks []catalogue.Block
	allKnown := true
	own := catalogue.Header{Instance: t.of.Instance, Copies: t.of.Copies}
	for _, in := range inputs {
		from := in.Meta.Content
		local = append(local, from.Inputs)
		block := in.Block
		block.Content = from // a catalogue of release 0.7.0 lacks it
		blocks = append(blocks, block)
		samples += in.Meta.Stats.NumSamples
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
	hasDeleted := func(in *layout.Download) bool {
		found, err := in.Filter.Search(ctx, in.Dir, true)
		return err != nil || len(found.Samples) > 0
	}
	// An erasure does not make a copy's block trustworthy.
	if shrunk && !own.IsCopy(m.Author) && slices.ContainsFunc(inputs, hasDeleted) {
		m.Author = t.of.Instance
	}
	if m.Author != 0 || c.FilteredBy != 0 {
		c.ErasedBy = t.of.Deletions.ErasedBy(blocks...)
	}
	if shrunk || !allKnown {
		err = layout.HashSamples(ctx, &c, dir, inputs[0].Imported, func() {})
	}
	m.Content = c
	return err
}

// noteLosses records the losses of a downloaded input. They apply to all its imported sources, because a compacted
// block does not show which source had a sample.
func (t *tenantRewriter) noteLosses(ctx context.Context, in *layout.Download) error {
	if in.Owner != 0 && !in.Imported {
		return nil
	}
	filter := in.Filter
	filter.Records = filter.Records.Overlapping(in.MinTime, in.MaxTime-1)
	found, err := filter.Search(ctx, in.Dir, true)
	if err != nil || len(found.Samples) == 0 {
		return err
	}
	known, err := t.uploads.ReadRecords(ctx, in.Tenant, 0, func(name string) bool { return listing.MayList(name, []catalogue.Block{in.Block}) })
	if err != nil && !errors.Is(err, layout.ErrBadRecord) {
		return err
	}
	sources := slices.DeleteFunc(slices.Clone(in.Meta.Compaction.Sources), func(id ulid.ULID) bool {
		return !known.Imported[id] || known.Owner[id] != t.of.Target.Incarnation
	})
	for i, id := range found.Samples {
		found.Samples[i] = t.of.Deletions.Find(id).LossID()
	}
	return t.uploads.NoteLosses(ctx, t.of.Target.Source(), found.Samples, sources)
}
