package tsdb

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/packed"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// queryBlock returns a querier for a finished block. If the block's data cannot be decoded, the
// query fails and the owner is notified. The TSDB verifies checksums only when it reads the data.
func (c *BlockCache) queryBlock(b blockdir.Files, mint, maxt int64, owner *tenant) (storage.ChunkQuerier, error) {
	checked := checkedBlock{b, b, owner, &c.hashes}
	packedBlock, isPacked := b.(*packed.Block)
	if isPacked {
		checked.BlockReader = packedBlock.Within(mint, maxt)
	}
	q, err := promtsdb.NewBlockChunkQuerier(checked, mint, maxt)
	if err == nil && isPacked {
		checked.BlockReader = packedBlock.Spans()
		q, err = newPackedQuerier(q, checked, mint, maxt)
	}
	switch {
	case err != nil:
		return nil, err
	case blockdir.Rulings.Is(b.Meta()):
		return rulingsQuerier{q}, nil
	case blockdir.Fetched.Is(b.Meta()):
		q = vote.Copies{ChunkQuerier: q}
	}
	return plainQuerier{q, b, checked}, nil
}

// packedQuerier returns the original chunks of a packed block, unless a Select accepts spans.
type packedQuerier struct {
	storage.ChunkQuerier
	spans storage.ChunkQuerier
}

func newPackedQuerier(original storage.ChunkQuerier, spans promtsdb.BlockReader, mint, maxt int64) (storage.ChunkQuerier, error) {
	q, err := promtsdb.NewBlockChunkQuerier(spans, mint, maxt)
	if err != nil {
		return nil, errors.Join(err, original.Close())
	}
	return packedQuerier{original, q}, nil
}

func (q packedQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	if hints != nil && hints.DisableTrimming && hints.Func == AsSpans {
		return q.spans.Select(ctx, sorted, hints, ms...)
	}
	return q.ChunkQuerier.Select(ctx, sorted, hints, ms...)
}

func (q packedQuerier) Close() error { return errors.Join(q.ChunkQuerier.Close(), q.spans.Close()) }

// plainQuerier is the querier of a block without rulings, whose chunks may also be read directly.
type plainQuerier struct {
	storage.ChunkQuerier
	block  blockdir.Files
	reader promtsdb.BlockReader // has the same chunks as a Select with AsSpans
}

// plainBlock returns the block of a querier, or nil if it must be read through the querier.
func plainBlock(q storage.ChunkQuerier) *promtsdb.Block {
	if cached, ok := q.(*querier); ok {
		q = cached.ChunkQuerier
	}
	if plain, ok := q.(plainQuerier); ok && plain.block.Meta().Stats.NumTombstones == 0 {
		block, _ := plain.block.(*promtsdb.Block)
		return block
	}
	return nil
}

type checkedBlock struct {
	promtsdb.BlockReader // the files, or a view of them
	files                blockdir.Files
	owner                *tenant
	hashes               *hashIndexes
}

func (b checkedBlock) Index() (promtsdb.IndexReader, error) {
	open := b.BlockReader.Index
	if plain, ok := b.BlockReader.(*promtsdb.Block); ok {
		open = func() (promtsdb.IndexReader, error) { return blockdir.IndexOf(plain) }
	}
	ix, err := open()
	return checkedIndex{ix, b, &knownPostings{}}, err
}

func (b checkedBlock) Chunks() (promtsdb.ChunkReader, error) {
	c, err := b.BlockReader.Chunks()
	return checkedChunks{c, b}, err
}

func (b checkedBlock) report(err error) {
	if err != nil {
		b.owner.readFailed(b.files.Dir())
	}
}

type checkedIndex struct {
	promtsdb.IndexReader
	block checkedBlock
	known *knownPostings
}

// filtered narrows the postings of all series in the block to the series that the context's filter
// accepts (see WithHashFilter). If the index of label hashes cannot be built, it returns the
// postings unfiltered, and reading them reveals any damage to the block.
func (x checkedIndex) filtered(ctx context.Context, all index.Postings) index.Postings {
	chosen, ok := ctx.Value(hashFilterKey{}).(func(uint64) bool)
	if !ok {
		return all
	}
	hashes, err := x.block.hashes.load(ctx, x.block.files.Dir(), x.IndexReader)
	if err != nil {
		return all
	}
	return hashes.choose(all, chosen)
}

func (x checkedIndex) Postings(ctx context.Context, name string, values ...string) (p index.Postings, err error) {
	if len(values) == 1 {
		p, err = x.known.read(ctx, x.IndexReader, name, values[0])
	} else {
		p, err = x.IndexReader.Postings(ctx, name, values...)
	}
	if ctx.Err() == nil {
		x.block.report(err)
	}
	if err == nil && name == "" && slices.Equal(values, []string{""}) {
		p = x.filtered(ctx, p)
	}
	return p, err
}

func (x checkedIndex) PostingsForLabelMatching(ctx context.Context, name string, match func(string) bool) index.Postings {
	return x.found(ctx, x.IndexReader.PostingsForLabelMatching(ctx, name, match))
}

func (x checkedIndex) PostingsForAllLabelValues(ctx context.Context, name string) index.Postings {
	return x.found(ctx, x.IndexReader.PostingsForAllLabelValues(ctx, name))
}

func (x checkedIndex) found(ctx context.Context, p index.Postings) index.Postings {
	if ctx.Err() == nil {
		x.block.report(p.Err()) // postings that have not been iterated yet have an error only if the index lookup failed
	}
	return p
}

func (x checkedIndex) Series(ref storage.SeriesRef, builder *labels.ScratchBuilder, metas *[]chunks.Meta) error {
	err := x.IndexReader.Series(ref, builder, metas)
	x.block.report(err)
	return err
}

// knownPostings caches the postings lists that a block querier has read, by label. The TSDB
// searches for a list and verifies its checksum on every read, which would dominate the cost of
// looking up many series that share labels.
type knownPostings struct {
	mu    sync.Mutex
	lists map[[2]string]encoding.Decbuf
}

// longPostings is the minimum size, in bytes, of a postings list that is worth caching. A list of
// this size has several series.
const longPostings = 32

// rawPostings are postings together with their encoded list, which points into the block's
// memory-mapped index file.
type rawPostings struct {
	index.Postings
	list encoding.Decbuf
}

// keepRaw is a promtsdb.PostingsDecoderFactory whose decoders return rawPostings.
func keepRaw(*promtsdb.BlockMeta) index.PostingsDecoder {
	return func(list encoding.Decbuf) (int, index.Postings, error) {
		n, p, err := index.DecodePostingsRaw(list)
		return n, rawPostings{p, list}, err
	}
}

// read returns the postings of a label pair, from the cache if possible.
func (k *knownPostings) read(ctx context.Context, ix promtsdb.IndexReader, name, value string) (index.Postings, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	label := [2]string{name, value}
	if list, ok := k.lists[label]; ok {
		_, p, err := index.DecodePostingsRaw(list)
		return p, err
	}
	p, err := ix.Postings(ctx, name, value)
	raw, ok := p.(rawPostings)
	if err != nil || !ok {
		return p, err
	}
	if raw.list.Len() >= longPostings {
		if k.lists == nil {
			k.lists = map[[2]string]encoding.Decbuf{}
		}
		k.lists[label] = raw.list
	}
	return raw.Postings, nil
}

// IsMapped reports whether the data of a chunk that was read with AsStored is in a block's
// memory-mapped file rather than in the heap. Chunks of the head have no reference.
func IsMapped(m chunks.Meta) bool { return m.Ref != 0 && packed.IsInFile(m) }

type checkedChunks struct {
	promtsdb.ChunkReader
	block checkedBlock
}

func (c checkedChunks) ChunkOrIterable(m chunks.Meta) (chunkenc.Chunk, chunkenc.Iterable, error) {
	chunk, samples, err := c.ChunkReader.ChunkOrIterable(m)
	c.block.report(err)
	return chunk, samples, err
}

// openBlock is the function with which the TSDB queries its blocks. It skips quarantined blocks, which
// the TSDB keeps open until it is closed.
func (e *engine) openBlock(b *promtsdb.Block, mint, maxt int64) (storage.ChunkQuerier, error) {
	owner := e.owner.Load()
	switch {
	case owner == nil:
		q, err := promtsdb.NewBlockChunkQuerier(b, mint, maxt)
		return plainQuerier{q, b, b}, err
	case owner.isDamaged(b.Meta().ULID):
		return storage.NoopChunkedQuerier(), nil
	default:
		return e.cfg.Blocks.queryBlock(b, mint, maxt, owner)
	}
}
