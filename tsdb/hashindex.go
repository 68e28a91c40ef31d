package tsdb

import (
	"cmp"
	"context"
	"errors"
	"hash/crc32"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/fileutil"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/pace"
)

type hashFilterKey struct{}

// WithHashFilter returns a context in which a Select of all series may omit series whose label hash
// the given function rejects. Blocks skip these series without decoding them; the head still
// returns all series.
func WithHashFilter(ctx context.Context, chosen func(hash uint64) bool) context.Context {
	return context.WithValue(ctx, hashFilterKey{}, chosen)
}

// hashIndexBytes limits the total size of a node's hash indexes. The most recently used index is
// kept even if it exceeds the limit.
const hashIndexBytes = 64 << 20

// hashIndex holds the label hash of every series in a block, to find the series of given slots
// quickly. During a backfill, each receiving store reads different slots of the same block, several
// times.
type hashIndex struct {
	dir      string
	lastUsed time.Time // lastUsed and bytes are guarded by hashIndexes.mu
	bytes    int

	building chan struct{} // lock held while the index is built; the fields below are immutable afterwards
	hashes   []uint64      // label hashes in the order of the block's series
	// symbols caches the block's symbol table. The TSDB searches the index file for each symbol,
	// which would dominate the time of a scan.
	symbols []string
}

// hashIndexes is an LRU cache of hash indexes, with the least recently used index first.
type hashIndexes struct {
	mu  sync.Mutex
	all []*hashIndex
}

// of returns the cached index of label hashes for the block in dir. The index may not be
// built yet.
func (c *hashIndexes) of(dir string) *hashIndex {
	c.mu.Lock()
	defer c.mu.Unlock()
	h := &hashIndex{dir: dir, building: make(chan struct{}, 1)}
	if i := slices.IndexFunc(c.all, func(h *hashIndex) bool { return h.dir == dir }); i >= 0 {
		h = c.all[i]
		c.all = slices.Delete(c.all, i, i+1)
	}
	h.lastUsed, c.all = time.Now(), append(c.all, h)
	return h
}

// charge records the size of an index, and evicts the least recently used indexes if the cache is
// too large.
func (c *hashIndexes) charge(h *hashIndex, bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	h.bytes = max(bytes, hashIndexBytes/256) // a minimum size bounds the number of cached indexes
	total := 0
	for i, one := range slices.Backward(c.all) {
		if total += one.bytes; total > hashIndexBytes && i < len(c.all)-1 {
			c.all = slices.Delete(c.all, 0, i+1)
			return
		}
	}
}

func (c *hashIndexes) dropIdle(now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = slices.DeleteFunc(c.all, func(h *hashIndex) bool { return now.Sub(h.lastUsed) >= idleBlockTime })
}

// hashScan decodes series from a block's index file, using the symbols cached in the block's hash
// index.
type hashScan struct {
	*hashIndex
	file *fileutil.MmapFile
}

// openScan opens the index file of the block in dir, and builds its hash index if needed. ix must
// be a reader of the same block.
func (c *hashIndexes) openScan(ctx context.Context, dir string, ix promtsdb.IndexReader) (*hashScan, error) {
	file, err := fileutil.OpenMmapFile(filepath.Join(dir, "index"))
	if err != nil {
		return nil, err
	}
	s := &hashScan{c.of(dir), file}
	select {
	case s.building <- struct{}{}:
		if s.hashes == nil {
			var bytes int
			bytes, err = s.build(ctx, ix)
			c.charge(s.hashIndex, bytes)
		}
		<-s.building
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return s, nil
}

// build fills the hash index and returns its size in bytes.
func (s *hashScan) build(ctx context.Context, ix promtsdb.IndexReader) (bytes int, err error) {
	if b := s.file.Bytes(); len(b) < index.HeaderLen || b[index.HeaderLen-1] != index.FormatV2 {
		return 0, errors.ErrUnsupported
	}
	all, err := ix.Postings(ctx, "", "")
	if err != nil {
		return 0, err
	}
	symbols := ix.Symbols()
	for symbols.Next() {
		s.symbols, bytes = append(s.symbols, strings.Clone(symbols.At())), bytes+16+len(symbols.At())
	}
	var (
		hashes   = []uint64{}
		builder  labels.ScratchBuilder
		ls       labels.Labels
		throttle pace.Throttle
	)
	for err = symbols.Err(); err == nil && all.Next(); throttle.Wait() {
		err = cmp.Or(s.series(all.At(), &builder, nil), ctx.Err())
		builder.Overwrite(&ls)
		hashes = append(hashes, ls.Hash())
		pace.Progress(ctx)
	}
	if err = cmp.Or(err, all.Err()); err != nil {
		s.symbols = nil
		return 0, err
	}
	s.hashes = hashes
	return bytes + 8*cap(hashes), nil
}

// choose returns the series whose label hash the given function accepts. The postings argument must
// list all series in the block.
func (h *hashIndex) choose(all index.Postings, chosen func(uint64) bool) index.Postings {
	var refs []storage.SeriesRef
	for i := 0; all.Next(); i++ {
		if i >= len(h.hashes) || chosen(h.hashes[i]) {
			refs = append(refs, all.At())
		}
	}
	if err := all.Err(); err != nil {
		return index.ErrPostings(err)
	}
	return index.NewListPostings(refs)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// series decodes a series like IndexReader.Series, but uses the cached symbol table.
func (s *hashScan) series(ref storage.SeriesRef, builder *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	const alignment = 16 // series entries in the index file are aligned to 16 bytes
	entry := encoding.NewDecbufUvarintAt(byteSlice(s.file.Bytes()), int(ref)*alignment, castagnoli)
	if entry.Err() != nil {
		return entry.Err()
	}
	return (&index.Decoder{LookupSymbol: s.symbol}).Series(entry.Get(), builder, metas)
}

func (h *hashIndex) symbol(_ context.Context, n uint32) (string, error) {
	if int(n) >= len(h.symbols) {
		return "", encoding.ErrInvalidSize
	}
	return h.symbols[n], nil
}

type byteSlice []byte

func (b byteSlice) Len() int                    { return len(b) }
func (b byteSlice) Range(start, end int) []byte { return b[start:end] }
