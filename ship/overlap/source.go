package overlap

import (
	"context"
	"errors"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/ship/importer"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// A selector maps label names to the sorted values of which a series must have one.
type selector map[string][]string

func (s selector) matches(ls labels.Labels) bool {
	for name, values := range s {
		_, found := slices.BinarySearch(values, ls.Get(name))
		if !found {
			return false
		}
	}
	return true
}

// A visitor receives a series that matches the selector with the given index.
type visitor func(selector int, ls labels.Labels, metas []chunks.Meta) error

// A source is a block or the tenant. Its series have the labels that queries show.
type source interface {
	read(ctx context.Context, selectors []selector, within span, visit visitor) error
}

// Limits of the series that are looked up together.
const (
	batchSeries  = 500
	batchSamples = 500_000
)

// inHalves calls read, and repeats it with smaller batches after ErrTooLarge.
func inHalves[T any](batch []T, read func([]T) error) error {
	err := read(batch)
	if !errors.Is(err, ErrTooLarge) || len(batch) < 2 {
		return err
	}
	err = inHalves(batch[:len(batch)/2], read)
	if err != nil {
		return err
	}
	return inHalves(batch[len(batch)/2:], read)
}

// openBlock reads a block as it would be imported.
type openBlock struct {
	*importer.ImportBlock
	files      *blockdir.Reader
	index      promtsdb.IndexReader
	chunks     promtsdb.ChunkReader
	tombstones tombstones.Reader
	relabelled *index.MemPostings // set by indexRelabelled
}

type openBlocks []*openBlock

// open opens blocks. The caller closes the result, also after an error.
func open(blocks ...*importer.ImportBlock) (all openBlocks, _ error) {
	for _, b := range blocks {
		files, err := blockdir.Open(b.Dir)
		if err != nil {
			return all, err
		}
		o := &openBlock{ImportBlock: b, files: files}
		var errs [3]error // only a closed block returns errors
		o.index, errs[0] = files.Index()
		o.chunks, errs[1] = files.Chunks()
		o.tombstones, errs[2] = files.Tombstones()
		err = errors.Join(errs[:]...)
		if err != nil {
			return all, err
		}
		all = append(all, o)
	}
	return all, nil
}

func (all openBlocks) close() {
	for _, b := range all {
		_ = errors.Join(b.index.Close(), b.chunks.Close(), b.tombstones.Close(), b.files.Close()) // nothing was written
	}
}

func (b *openBlock) read(ctx context.Context, selectors []selector, within span, visit visitor) error {
	show, own := b.Shown(), b.Times()
	for i, s := range selectors {
		postings, err := b.postings(ctx, s)
		if err != nil {
			return err
		}
		// Prometheus' trimming panics for some tombstones.
		set := promtsdb.NewBlockChunkSeriesSet(b.ULID, b.index, b.chunks, b.tombstones, postings, max(within.Mint, own.Mint), min(within.Maxt, own.Maxt), true)
		set = b.Selected(set)
		for ctx.Err() == nil && set.Next() {
			series := set.At()
			ls := show(series.Labels())
			if !s.matches(ls) {
				continue
			}
			metas, err := storage.ExpandChunks(series.Iterator(nil))
			if err == nil {
				metas, err = without(metas, b.OmittedTimes())
			}
			if err == nil {
				err = visit(i, ls, metas)
			}
			if err != nil {
				return err
			}
		}
		if set.Err() != nil {
			return set.Err()
		}
	}
	return ctx.Err()
}

// postings returns the series that may match.
func (b *openBlock) postings(ctx context.Context, s selector) (index.Postings, error) {
	if b.HasRules() {
		return b.relabelledPostings(ctx, s)
	}
	var lists []index.Postings
	for name, values := range s {
		if b.MayChange(name) {
			continue
		}
		list, err := b.index.Postings(ctx, name, values...)
		if err != nil {
			return nil, err
		}
		lists = append(lists, list)
	}
	if len(lists) == 0 {
		name, value := index.AllPostingsKey()
		return b.index.Postings(ctx, name, value)
	}
	return index.Intersect(lists...), nil
}
