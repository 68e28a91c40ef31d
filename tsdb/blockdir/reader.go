package blockdir

import (
	"context"
	"errors"
	"math"
	"path/filepath"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/indexfile"
	"github.com/muster-metrics/muster/tsdb/packed"
)

// Files is an open block: a *promtsdb.Block, or a *packed.Block.
type Files interface {
	promtsdb.BlockReader
	Dir() string
	Close() error
}

// A Reader is a block that is open for scanning.
type Reader struct {
	Files
	// Querier covers all times. It is closed with the Reader.
	Querier storage.ChunkQuerier
}

// OpenFiles opens the finished block in dir without a querier. The decoder of postings may be nil.
func OpenFiles(dir string, postings promtsdb.PostingsDecoderFactory) (Files, error) {
	switch err := RequirePlain(dir); {
	case err == nil:
		return promtsdb.OpenBlock(nil, dir, nil, postings)
	case !errors.Is(err, ErrPacked):
		return nil, err
	}
	b, err := readMeta(dir)
	if err != nil {
		return nil, err
	}
	return packed.Open(dir, b.BlockMeta, postings)
}

// Open opens the finished block in dir. The caller must close the Reader.
func Open(dir string) (*Reader, error) {
	block, err := OpenFiles(dir, nil)
	if err != nil {
		return nil, err
	}
	r := &Reader{Files: block}
	r.Querier, err = promtsdb.NewBlockChunkQuerier(r, math.MinInt64, math.MaxInt64)
	if err != nil {
		return nil, errors.Join(err, block.Close())
	}
	return r, nil
}

// Index implements promtsdb.BlockReader.
func (r *Reader) Index() (promtsdb.IndexReader, error) { return IndexOf(r.Files) }

// AllSeries returns the block's series in label order, with whole chunks.
func (r *Reader) AllSeries(ctx context.Context) storage.ChunkSeriesSet {
	hints := &storage.SelectHints{Start: math.MinInt64, End: math.MaxInt64, DisableTrimming: true}
	return r.Querier.Select(ctx, true, hints, &labels.Matcher{})
}

// Close closes the querier and the block's files.
func (r *Reader) Close() error { return errors.Join(r.Querier.Close(), r.Files.Close()) }

// IndexOf is like b.Index, but the reader is faster for many series.
func IndexOf(b Files) (promtsdb.IndexReader, error) {
	ix, err := b.Index()
	if _, isPacked := b.(*packed.Block); err != nil || isPacked { // its reader is already
		return ix, err
	}
	return indexfile.Wrap(ix, filepath.Join(b.Dir(), IndexName)), nil
}

// OpenIndex opens the index of the block in dir, whose other files may be missing. It lists the spans of a
// packed block.
func OpenIndex(dir string) (promtsdb.IndexReader, error) {
	path := filepath.Join(dir, IndexName)
	ix, err := index.NewFileReader(path, index.DecodePostingsRaw)
	if err != nil {
		return nil, err
	}
	return indexfile.Wrap(ix, path), nil
}
