package ship

import (
	"context"
	"slices"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// contentOfUpload describes the block in dir, which is a part of a build.
func (s *Shipper) contentOfUpload(ctx context.Context, dir string, j job, of built) (c catalogue.Content, err error) {
	for _, r := range j.filter.Records {
		c.Filtered = max(c.Filtered, r.Final)
	}
	applied := layout.DeletionsIn(j.filter.Records)
	span := catalogue.Block{MinTime: j.Window.MinTime, MaxTime: j.Window.MaxTime}
	if s.cfg.Uploads != nil && slices.ContainsFunc(applied, func(d layout.Deletion) bool { return d.IsFinalFor(&span) }) {
		c.FilteredBy = s.cfg.Uploads.InstanceID()
		c.ErasedBy = applied.ErasedBy(span)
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
	err = layout.HashSamples(ctx, &c, dir, false, func() { s.progress.Add(1) })
	return c, err
}

// originalsIn returns an input's entries in the Content.Inputs of a window's upload. hasAll is true if the upload has all
// the input's samples of the window.
func (in input) originalsIn(w layout.Window, hasAll bool) (out []catalogue.Input) {
	originals := blockdir.ParseOriginals(in.Originals)
	if originals == nil {
		return []catalogue.Input{catalogue.InputOf(in.ID.String(), hasAll && !in.Longer)}
	}
	for _, o := range originals {
		if !in.Longer || w.Overlaps(o.MinTime, o.MaxTime) {
			out = append(out, catalogue.InputOf(o.ID, hasAll && w.Contains(layout.Part{MinTime: o.MinTime, MaxTime: o.MaxTime})))
		}
	}
	return out
}

// filterFor returns the current filter for a job's block.
func (s *Shipper) filterFor(src layout.Source, j job) layout.DeletionFilter {
	if s.cfg.Deletions == nil {
		return layout.DeletionFilter{}
	}
	return layout.DeletionFilter{Records: s.cfg.Deletions(j.Key()).Final(), Names: exported.NamesOf(src.Labels), Form: exported.Marked}
}
