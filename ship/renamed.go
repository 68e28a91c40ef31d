package ship

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// In the bucket, the external labels in meta.json override series labels of the same name. If a
// block's series have such a label, a copy of the block with that label renamed is uploaded (see
// package exported). The original is unchanged, and the copy keeps its ULID so that the ledger and
// deletions use one ID for both.

// copyDir returns the directory for a block's relabeled copy. It is removed after the upload, or by
// the next scan after a crash.
func copyDir(b blockdir.Block) string { return b.Dir + copySuffix }

const copySuffix = ".tmp-for-upload"

// toUpload returns a relabeled copy of b if any series has one of the given label names, and b
// itself otherwise.
func toUpload(ctx context.Context, b blockdir.Block, names exported.Names) (blockdir.Block, error) {
	stored, err := labelNames(ctx, b)
	if err != nil || !haveAny(stored, names) {
		return b, err
	}
	out := blockdir.Block{BlockMeta: b.BlockMeta, Dir: copyDir(b)}
	if out.Stats, err = copyRenamed(ctx, b.Dir, out.Dir, names, stored); err != nil {
		return blockdir.Block{}, fmt.Errorf("rename the labels %v in a copy: %w", names, err)
	}
	// The copy may have fewer samples only if series were merged or samples were deleted.
	if is, was := out.Stats, b.Stats; is.NumSeries == was.NumSeries && was.NumTombstones == 0 && is.NumSamples != was.NumSamples {
		return blockdir.Block{}, fmt.Errorf("rename the labels %v in a copy: it has %d samples of %d", names, is.NumSamples, was.NumSamples)
	}
	return out, nil
}

// labelNames lists the label names of the block's series.
func labelNames(ctx context.Context, b blockdir.Block) ([]string, error) {
	r, err := index.NewFileReader(filepath.Join(b.Dir, indexName), index.DecodePostingsRaw)
	if err != nil {
		return nil, fmt.Errorf("read the index: %w", err)
	}
	names, err := r.LabelNames(ctx)
	for i, name := range names {
		names[i] = strings.Clone(name) // the index reader's strings become invalid when it is closed
	}
	if err = errors.Join(err, r.Close()); err != nil {
		return nil, fmt.Errorf("read the index: %w", err)
	}
	return names, nil
}

func haveAny(stored []string, names exported.Names) bool {
	return slices.ContainsFunc(names, func(name string) bool { return slices.Contains(stored, name) })
}

// copyRenamed copies a block's chunks and index with renamed labels, and returns the copy's
// statistics. The stored argument lists all label names in the block.
func copyRenamed(ctx context.Context, src, dst string, names exported.Names, stored []string) (stats promtsdb.BlockStats, err error) {
	if err := errors.Join(os.RemoveAll(dst), os.MkdirAll(dst, 0o700)); err != nil {
		return stats, err
	}
	from, err := promtsdb.OpenBlock(nil, src, nil, nil)
	if err != nil {
		return stats, err
	}
	defer func() { err = errors.Join(err, from.Close()) }()
	chunkw, err := chunks.NewWriter(filepath.Join(dst, chunksName))
	if err != nil {
		return stats, err
	}
	defer func() { err = errors.Join(err, chunkw.Close()) }()
	indexw, err := index.NewWriter(ctx, filepath.Join(dst, indexName))
	if err != nil {
		return stats, err
	}
	defer func() { err = errors.Join(err, indexw.Close()) }()
	if err := copySymbols(from, indexw, names, stored); err != nil {
		return stats, err
	}
	q, err := promtsdb.NewBlockChunkQuerier(from, from.MinTime(), from.MaxTime())
	if err != nil {
		return stats, err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	w := blockWriter{chunks: chunkw, index: indexw}
	hints := &storage.SelectHints{Start: from.MinTime(), End: from.MaxTime(), DisableTrimming: true}
	err = w.writeAll(ctx, renamedSeries(ctx, q, hints, names))
	return w.stats, err
}

// copySymbols writes the index's symbol table, extended with the new label names.
func copySymbols(from *promtsdb.Block, to *index.Writer, names exported.Names, stored []string) error {
	r, err := from.Index()
	if err != nil {
		return err
	}
	defer r.Close()
	shown, err := names.List(stored, func(...string) (bool, error) { return true, nil }) // list every possible new label name, since unused symbols in the index are harmless
	if err != nil {
		return err
	}
	slices.Sort(shown)
	all := promtsdb.NewMergedStringIter(r.Symbols(), index.NewStringListIter(shown))
	for all.Next() {
		if err := to.AddSymbol(all.At()); err != nil {
			return err
		}
	}
	return all.Err()
}

// mergeChunks merges series in the same way as the Thanos Compactor.
var mergeChunks = storage.NewCompactingChunkSeriesMerger(storage.ChainedSeriesMerge)

// renamedSeries returns all series of a block, sorted by their new labels. Only renamed series are
// buffered, one metric at a time.
func renamedSeries(ctx context.Context, q storage.ChunkQuerier, hints *storage.SelectHints, names exported.Names) storage.ChunkSeriesSet {
	sets := []storage.ChunkSeriesSet{q.Select(ctx, true, hints, exported.Lacking(names...)...)}
	b := labels.NewBuilder(labels.EmptyLabels())
	rename := func(ls labels.Labels) labels.Labels {
		b.Reset(ls)
		names.Rename(b)
		return b.Labels()
	}
	for i, name := range names {
		moved := q.Select(ctx, true, hints, slices.Concat(exported.Having(name), exported.Lacking(names[:i]...))...)
		sets = append(sets, exported.Sorted(ctx, moved, names.Least(), rename, nil))
	}
	return storage.NewMergeChunkSeriesSet(sets, 0, mergeChunks)
}

// blockWriter writes series into the files of a block.
type blockWriter struct {
	chunks *chunks.Writer
	index  *index.Writer
	stats  promtsdb.BlockStats
}

// writeAll writes all series of a set, merging adjacent series that have equal labels.
func (w *blockWriter) writeAll(ctx context.Context, set storage.ChunkSeriesSet) error {
	var last storage.ChunkSeries
	for set.Next() {
		if err := ctx.Err(); err != nil {
			return err
		}
		next := set.At()
		if last != nil && labels.Equal(last.Labels(), next.Labels()) {
			last = mergeChunks(last, next)
			continue
		}
		if err := w.writeSeries(last); err != nil {
			return err
		}
		last = next
	}
	if err := set.Err(); err != nil {
		return err
	}
	return w.writeSeries(last)
}

func (w *blockWriter) writeSeries(s storage.ChunkSeries) error {
	if s == nil {
		return nil
	}
	all, err := storage.ExpandChunks(s.Iterator(nil))
	if err != nil || len(all) == 0 {
		return err
	}
	if err := w.chunks.WriteChunks(all...); err != nil {
		return err
	}
	if err := w.index.AddSeries(storage.SeriesRef(w.stats.NumSeries), s.Labels(), all...); err != nil {
		return err
	}
	w.stats.NumSeries++
	for _, c := range all {
		blockdir.CountChunk(&w.stats, c.Chunk)
	}
	return nil
}

// verifyRenamed verifies an uploaded block that differs from the local block because an earlier
// attempt uploaded a copy with renamed labels. Files and statistics may differ; all other metadata
// must match.
func verifyRenamed(ctx context.Context, bucket objstore.Bucket, b blockdir.Block, want Meta) (Meta, error) {
	stored, err := labelNames(ctx, b)
	if err != nil {
		return Meta{}, err
	}
	if !slices.ContainsFunc(stored, func(name string) bool { return want.Thanos.Labels[name] != "" }) {
		return Meta{}, errDiffers
	}
	got, err := readBack(ctx, bucket, want.ULID.String())
	if err != nil {
		return Meta{}, err
	}
	has := func(name string) bool {
		return slices.ContainsFunc(got.Thanos.Files, func(f File) bool { return f.RelPath == name && f.SizeBytes > 0 })
	}
	if !has(indexName) || !has(chunksName+"/000001") {
		return Meta{}, errDiffers
	}
	want.Stats, want.Thanos.Files, want.Thanos.SegmentFiles = got.Stats, got.Thanos.Files, got.Thanos.SegmentFiles
	return verify(ctx, bucket, want)
}
