package large

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// largeFileBytes is the size that a block's index and chunks must each exceed with FullSize series.
const largeFileBytes = 64 << 20

const deletionMark = "deletion-mark.json"

type block struct {
	dir                    string
	meta                   promtsdb.BlockMeta
	indexBytes, chunkBytes int64
	chunkFiles             int
	marked                 bool // for deletion
}

// blocksUnder returns the complete blocks at any depth under a directory.
func blocksUnder(root string) (all []block, err error) {
	err = filepath.WalkDir(root, func(dir string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && len(entry.Name()) == ulid.EncodedSize {
			var b block
			if b, err = statBlock(dir); err == nil {
				all = append(all, b)
			}
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	return all, err
}

func statBlock(dir string) (block, error) {
	var meta promtsdb.BlockMeta
	if err := durable.ReadJSON(filepath.Join(dir, "meta.json"), &meta); err != nil {
		return block{}, err
	}
	index, err := os.Stat(filepath.Join(dir, "index"))
	if err != nil {
		return block{}, err
	}
	files, err := os.ReadDir(filepath.Join(dir, "chunks"))
	if err != nil {
		return block{}, err
	}
	_, noMark := os.Stat(filepath.Join(dir, deletionMark))
	b := block{dir: dir, meta: meta, indexBytes: index.Size(), chunkFiles: len(files), marked: noMark == nil}
	for _, file := range files {
		info, err := file.Info()
		if err != nil {
			return block{}, err
		}
		b.chunkBytes += info.Size()
	}
	return b, nil
}

// awaitLargeBlock waits for a new block with all series, a large index and large chunks. Nodes split
// the chunks into files of 64 MiB.
func (r *run) awaitLargeBlock(ctx context.Context, owner, dir string) (found block, err error) {
	least := largeFileBytes * int64(r.cfg.Series) / FullSize
	err = r.await(ctx, func() error {
		all, err := blocksUnder(dir)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(all, func(b block) bool {
			return !r.isHistory(b) && b.meta.Stats.NumSeries == uint64(r.cfg.Series) && min(b.indexBytes, b.chunkBytes) > least
		})
		if i < 0 {
			return fmt.Errorf("none of the %d blocks of %s has all series, and an index and chunks above %d MiB", len(all), owner, least>>20)
		}
		found = all[i]
		fmt.Fprintf(r.Out, "%s has a block with an index of %d MiB and %d MiB of chunks\n", owner, found.indexBytes>>20, found.chunkBytes>>20)
		return nil
	})
	return found, err
}

func metricIs(metric int) *labels.Matcher {
	return labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, load.Name(metric))
}

// blockChunks reads the matching samples up to maxt from all blocks under a directory.
func blockChunks(ctx context.Context, dir string, maxt int64, ms ...*labels.Matcher) chunkSource {
	return func(each chunkFunc) error {
		all, err := blocksUnder(dir)
		if err != nil {
			return err
		}
		for _, b := range all {
			if err := b.read(ctx, maxt, ms, each); err != nil {
				return fmt.Errorf("read %s: %w", b.dir, err)
			}
		}
		return nil
	}
}

func (b block) read(ctx context.Context, maxt int64, ms []*labels.Matcher, each chunkFunc) error {
	opened, err := promtsdb.OpenBlock(nil, b.dir, nil, nil)
	if err != nil {
		return err
	}
	defer opened.Close()
	q, err := promtsdb.NewBlockQuerier(opened, 0, maxt)
	if err != nil {
		return err
	}
	defer q.Close()
	set := q.Select(ctx, false, nil, ms...)
	for set.Next() {
		ls := set.At().Labels()
		series, err := load.Number(ls.Get(model.MetricNameLabel), ls.Get("pod"))
		if err != nil {
			return err
		}
		var samples []load.Sample
		it := set.At().Iterator(nil)
		for it.Next() == chunkenc.ValFloat {
			at, v := it.At()
			samples = append(samples, load.Sample{At: at, Value: v})
		}
		if err := it.Err(); err != nil {
			return err
		}
		if err := each(series, samples); err != nil {
			return err
		}
	}
	return set.Err()
}

// checkImport counts the imported samples of a metric in the bucket. All metrics have the same number.
func (r *run) checkImport(ctx context.Context, metric int) error {
	imported := labels.MustNewMatcher(labels.MatchNotEqual, importLabel, "")
	got, err := countSamples(blockChunks(ctx, r.bucketDir(), r.uploaded.meta.MaxTime, metricIs(metric), imported))
	if err != nil {
		return err
	}
	want := int(r.uploaded.meta.Stats.NumSamples / load.Names)
	r.Require(got == want, "the bucket has %d of %d imported samples of %s", got, want, load.Name(metric))
	return nil
}

// checkUploads returns an error unless the bucket has one metric's samples, including the backlog, up
// to the end of the final deletion.
func (r *run) checkUploads(ctx context.Context) error {
	want := r.expect()
	for i, sent := range want.requests {
		want.requests[i] = slices.DeleteFunc(sent, func(s load.Sent) bool { return s.At > r.erasedUntil })
	}
	written := labels.MustNewMatcher(labels.MatchEqual, importLabel, "")
	return want.check("the bucket", keptMetric, blockChunks(ctx, r.bucketDir(), r.erasedUntil, metricIs(keptMetric), written))
}
