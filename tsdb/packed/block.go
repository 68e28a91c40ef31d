package packed

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"sync"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/fileutil"
	"github.com/prometheus/prometheus/tsdb/index"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/tsdb/indexfile"
)

// A Block is an open packed block. Its readers return the original chunks. Like a promtsdb.Block, it waits for them in
// Close.
type Block struct {
	view
}

// files has the open files of a block.
type files struct {
	dir     string
	meta    promtsdb.BlockMeta
	index   *index.Reader
	mapped  *fileutil.MmapFile
	records records

	mu      sync.Mutex
	closed  bool
	readers sync.WaitGroup
}

// Open opens the packed block in dir. The decoder of postings may be nil.
func Open(dir string, meta promtsdb.BlockMeta, postings promtsdb.PostingsDecoderFactory) (_ *Block, err error) {
	f := &files{dir: dir, meta: meta}
	if f.mapped, err = fileutil.OpenMmapFile(filepath.Join(dir, "chunks", fileName)); err != nil {
		return nil, err
	}
	f.records = f.mapped.Bytes()
	if postings == nil {
		postings = promtsdb.DefaultPostingsDecoderFactory
	}
	if f.records.hasHeader() {
		f.index, err = index.NewFileReader(filepath.Join(dir, "index"), postings(&meta))
	} else {
		err = fmt.Errorf("%w: the chunk file has another header", ErrMalformed)
	}
	if err != nil {
		return nil, errors.Join(err, f.mapped.Close())
	}
	return &Block{view{files: f, mint: math.MinInt64, maxt: math.MaxInt64}}, nil
}

// Dir returns the block's directory.
func (b *Block) Dir() string { return b.dir }

// Close closes the files once all readers are closed.
func (b *Block) Close() error {
	b.mu.Lock()
	b.closed = true
	b.mu.Unlock()
	b.readers.Wait()
	return errors.Join(b.index.Close(), b.mapped.Close())
}

// Within returns a view whose index may omit the chunks outside an inclusive range.
func (b *Block) Within(mint, maxt int64) promtsdb.BlockReader {
	return view{files: b.files, mint: mint, maxt: maxt}
}

// Spans returns a view that has each Span in place of its chunks.
func (b *Block) Spans() promtsdb.BlockReader { return view{files: b.files, hasSpans: true} }

// A view is a promtsdb.BlockReader.
type view struct {
	*files
	mint, maxt int64
	hasSpans   bool
}

// startRead returns an idempotent function that ends the read.
func (f *files) startRead() (end func(), _ error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return nil, promtsdb.ErrClosing
	}
	f.readers.Add(1)
	return sync.OnceFunc(f.readers.Done), nil
}

// Index implements promtsdb.BlockReader.
func (v view) Index() (promtsdb.IndexReader, error) {
	end, err := v.startRead()
	if err != nil {
		return nil, err
	}
	stored := indexfile.Wrap(storedIndex{v.index, end}, filepath.Join(v.dir, "index"))
	if v.hasSpans {
		return stored, nil
	}
	return chunkIndex{stored, v}, nil
}

// Chunks implements promtsdb.BlockReader.
func (v view) Chunks() (promtsdb.ChunkReader, error) {
	end, err := v.startRead()
	if err != nil {
		return nil, err
	}
	return &chunkReader{records: v.records, end: end}, nil
}

// Tombstones returns none, because a block with tombstones is not packed.
func (view) Tombstones() (tombstones.Reader, error) { return noTombstones, nil }

var noTombstones = tombstones.NewMemTombstones()

// Meta implements promtsdb.BlockReader.
func (v view) Meta() promtsdb.BlockMeta { return v.meta }

// Size returns the bytes of the index and the chunk file.
func (v view) Size() int64 { return v.index.Size() + int64(len(v.records)) }
