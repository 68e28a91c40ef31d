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

// WithHashFilter returns a context in which a selection of all series may leave out those whose
// hash of labels is not chosen. Blocks then skip them without decoding; the head still returns all.
func WithHashFilter(ctx context.Context, chosen func(hash uint64) bool) context.Context {
	return context.WithValue(ctx, hashFilterKey{}, chosen)
}

// hashIndexBytes bounds the hash indexes of a node. The one that was used last may be larger.
const hashIndexBytes = 64 << 20

// hashIndex finds the series of some slots in a block. In a backfill every target reads other slots
// of the same block, several times.
type hashIndex struct {
	dir      string
	lastUsed time.Time // guarded by hashIndexes.mu, like bytes
	bytes    int

	building chan struct{} // a lock for the fields below, which do not change once hashes is set
	hashes   []uint64      // in the order of the block's series
	// symbols are the block's strings. The TSDB searches the file for each, which is most of the time of a scan.
	symbols []string
}

// hashIndexes are the hash indexes that were used lately, the least recently used first.
type hashIndexes struct {
	mu  sync.Mutex
	all []*hashIndex
}

// of returns the index of a block, which may not be built yet.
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

// charge records the size of an index, and drops others to make room.
func (c *hashIndexes) charge(h *hashIndex, bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	h.bytes = max(bytes, hashIndexBytes/256) // keeps the list short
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

// hashScan reads the series of a block's index file with the symbols of its hash index.
type hashScan struct {
	*hashIndex
	file *fileutil.MmapFile
}

// openScan opens the index file of the block in dir, and builds its hash index if needed. ix reads the same block.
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

// build fills the hash index, and returns its size.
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
	}
	if err = cmp.Or(err, all.Err()); err != nil {
		s.symbols = nil
		return 0, err
	}
	s.hashes = hashes
	return bytes + 8*cap(hashes), nil
}

// choose returns the chosen ones of all series of the block.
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

// series is like the Series of an index reader.
func (s *hashScan) series(ref storage.SeriesRef, builder *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	const alignment = 16 // of series in the file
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
