package merge

import (
	"context"
	"fmt"
	"math"
	"path/filepath"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// Part is a block whose series have one form.
type Part struct {
	blockdir.Block
	Form exported.Form
}

// Split removes exported.Mark from the series of a block, and returns one verified block per form. The
// form of the whole applies to its series without a mark, whose part is last. A block without marks is
// not copied. Copies are in subdirectories of the block.
func Split(ctx context.Context, whole Part, names exported.Names, o Options) (parts []Part, _ error) {
	block, err := blockdir.Open(whole.Dir)
	if err != nil {
		return nil, err
	}
	defer block.Close()
	used, _, err := block.Querier.LabelNames(ctx, nil)
	if err != nil {
		return nil, err
	}
	s := splitter{querier: block.Querier, names: names, rest: exported.Form{Origins: whole.Form.Origins, Unmarked: true}}
	if !slices.Contains(used, exported.Mark) {
		return []Part{{whole.Block, names.Narrow(s.rest, used)}}, nil
	}
	forms, err := s.forms(ctx)
	if err != nil {
		return nil, err
	}
	for i, f := range forms {
		dir := filepath.Join(whole.Dir, fmt.Sprint("part", i))
		out, err := Write(ctx, dir, whole.ULID, []Input{{Series: s.selectForm(ctx, f)}}, Options{Merge: o.Merge, SegmentBytes: o.SegmentBytes, Progress: o.Progress})
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if err != nil {
			return nil, fmt.Errorf("split the block: %v", err) //nolint:errorlint // an InputError would blame an input of the merge
		}
		if out.Stats.NumSamples == 0 {
			continue
		}
		narrowed, err := narrow(ctx, dir, names, f)
		if err != nil {
			return nil, err
		}
		parts = append(parts, Part{out.Block, narrowed})
	}
	return parts, nil
}

// narrow applies Names.Narrow to the block in dir.
func narrow(ctx context.Context, dir string, names exported.Names, f exported.Form) (exported.Form, error) {
	block, err := blockdir.Open(dir)
	if err != nil {
		return f, err
	}
	defer block.Close()
	used, _, err := block.Querier.LabelNames(ctx, nil)
	return names.Narrow(f, used), err
}

// splitter selects a block's series by their form.
type splitter struct {
	querier storage.ChunkQuerier
	names   exported.Names
	rest    exported.Form // of the series without a mark
}

func (s splitter) selectSeries(ctx context.Context, ms []*labels.Matcher) storage.ChunkSeriesSet {
	return s.querier.Select(ctx, true, &storage.SelectHints{Start: math.MinInt64, End: math.MaxInt64, DisableTrimming: true}, ms...)
}

func (s splitter) formOf(ls labels.Labels) exported.Form {
	if _, f, marked := s.names.Unmark(ls); marked {
		return f
	}
	return s.rest
}

func (s splitter) forms(ctx context.Context) (all []exported.Form, _ error) {
	marked := s.selectSeries(ctx, exported.Having(exported.Mark))
	for marked.Next() {
		if f := s.formOf(marked.At().Labels()); f != s.rest && !slices.Contains(all, f) {
			all = append(all, f)
		}
	}
	return append(all, s.rest), marked.Err()
}

// selectForm returns the sorted series of a form, without their marks.
func (s splitter) selectForm(ctx context.Context, f exported.Form) storage.ChunkSeriesSet {
	marked := filtered{s.selectSeries(ctx, exported.Having(exported.Mark)), func(ls labels.Labels) bool { return s.formOf(ls) == f }}
	unmark := func(ls labels.Labels) labels.Labels {
		stored, _, _ := s.names.Unmark(ls)
		return stored
	}
	sets := []storage.ChunkSeriesSet{exported.Sorted(ctx, marked, exported.Mark, unmark, nil)}
	if f == s.rest {
		sets = append(sets, s.selectSeries(ctx, exported.Lacking(exported.Mark)))
	}
	return storage.NewMergeChunkSeriesSet(sets, 0, storage.NewConcatenatingChunkSeriesMerger())
}

// filtered is the subset of series that match keep.
type filtered struct {
	storage.ChunkSeriesSet
	keep func(labels.Labels) bool
}

func (f filtered) Next() bool {
	for f.ChunkSeriesSet.Next() {
		if f.keep(f.At().Labels()) {
			return true
		}
	}
	return false
}
