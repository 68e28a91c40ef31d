package tsdb

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/pace"
)

// openReads tracks the open queriers of an engine. Head compaction waits for queriers that read the
// samples it truncates, and a block is closed only after its last reader. A slow client must delay
// neither:
//
//   - A head query that delays a compaction is canceled after a timeout, and further reads from it
//     return an error. This is safe at any time, because the head returns only memory on the Go
//     heap.
//   - Blocks return bytes of memory-mapped files, which must stay mapped until the querier is
//     closed. A block that is being read therefore stays in place and is archived later.
type openReads struct {
	openBlock func(b *promtsdb.Block, mint, maxt int64) (storage.ChunkQuerier, error)

	order labelOrder // cached label order of the head series

	opening sync.Mutex             // held while the TSDB opens a querier
	opened  []storage.ChunkQuerier // block queriers of the query being opened; guarded by the opening mutex

	mu       sync.Mutex
	heads    map[*headQuerier]struct{}
	blocks   map[ulid.ULID]int      // number of readers per block
	archived map[ulid.ULID]struct{} // blocks archived since the last reload, which the TSDB still lists
	newest   map[ulid.ULID]int64    // timestamp of the newest sample in each out-of-order block (see wroteLate)
}

func newOpenReads() *openReads {
	return &openReads{heads: map[*headQuerier]struct{}{}, blocks: map[ulid.ULID]int{}, archived: map[ulid.ULID]struct{}{}, newest: map[ulid.ULID]int64{}}
}

// open opens one querier for each of the TSDB's blocks and one for the head.
func (r *openReads) open(db *promtsdb.DB, mint, maxt int64) (blocks []storage.ChunkQuerier, head storage.ChunkQuerier, err error) {
	r.opening.Lock()
	defer r.opening.Unlock()
	r.opened = nil
	q, err := db.ChunkQuerier(mint, maxt)
	if err != nil {
		return nil, nil, errors.Join(err, closeAll(r.opened))
	}
	h := &headQuerier{ChunkQuerier: q, reads: r, since: time.Now(), db: db, mint: mint, maxt: maxt}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.heads[h] = struct{}{}
	return r.opened, h, nil
}

// openPart is called by the TSDB for the head and for each block that a query reads. It collects
// the block queriers in r.opened instead of returning them to the TSDB.
func (r *openReads) openPart(part promtsdb.BlockReader, mint, maxt int64) (storage.ChunkQuerier, error) {
	if head, ok := part.(*promtsdb.RangeHead); ok {
		q, err := promtsdb.NewBlockChunkQuerier(orderedHead{head, &r.order}, mint, maxt)
		return inOrderPart{q, mint}, err
	}
	block, ok := part.(*promtsdb.Block)
	if !ok {
		return promtsdb.NewBlockChunkQuerier(part, mint, maxt)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	id := block.Meta().ULID
	if _, ok := r.archived[id]; ok {
		return storage.NoopChunkedQuerier(), nil // the block is read from the archive instead
	}
	if newest, ok := r.newest[id]; ok && newest < mint {
		return storage.NoopChunkedQuerier(), nil
	}
	q, err := r.openBlock(block, mint, maxt)
	if err != nil {
		return nil, err
	}
	r.blocks[id]++
	r.opened = append(r.opened, newQuerier(q, func() { r.leaveBlock(id) }))
	return storage.NoopChunkedQuerier(), nil
}

func (r *openReads) leaveBlock(id ulid.ULID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.blocks[id]--; r.blocks[id] == 0 {
		delete(r.blocks, id)
	}
}

// archiveUnread calls the given function to move a block to the archive, unless the block has
// readers, and reports whether the block was moved. At all times, queries find the block either in
// the TSDB or in the archive.
func (r *openReads) archiveUnread(id ulid.ULID, archive func() error) (bool, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.blocks[id] > 0 {
		return false, nil
	}
	if err := archive(); err != nil {
		return false, err
	}
	r.archived[id] = struct{}{}
	return true, nil
}

// wroteLate records that the given out-of-order blocks have no samples after the given time. Their
// metadata covers whole block time ranges, including the current one, so every further out-of-order
// sample would otherwise be looked up in them.
func (r *openReads) wroteLate(ids []ulid.ULID, newest int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range ids {
		r.newest[id] = newest
	}
}

// newestOf returns the time that wroteLate has recorded for a block, if any.
func (r *openReads) newestOf(id ulid.ULID) (newest int64, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	newest, ok = r.newest[id]
	return newest, ok
}

// reloaded is called after the TSDB has reloaded its blocks. It forgets the blocks that
// were moved to the archive, which the TSDB no longer lists.
func (r *openReads) reloaded(all []*promtsdb.Block) {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.archived)
	maps.DeleteFunc(r.newest, func(id ulid.ULID, _ int64) bool {
		return !slices.ContainsFunc(all, func(b *promtsdb.Block) bool { return b.Meta().ULID == id })
	})
}

// maxReadWait is how long a head compaction waits for head queries before it cancels them.
const maxReadWait = time.Minute

var errReadEnded = errors.New("query canceled because it delayed a head compaction for too long: retry, and read the response faster")

// limit cancels head queries that delay a compaction for too long. The written channel
// is closed when the compaction starts waiting for queries, and the done channel when it ends.
func (r *openReads) limit(written, done <-chan struct{}, most time.Duration) {
	select {
	case <-written:
	case <-done:
		return
	}
	defer pace.Hurry()() // a repair may be among the queries
	tick := time.NewTicker(most)
	defer tick.Stop()
	for {
		select {
		case <-done:
			return
		case now := <-tick.C:
			r.endBefore(now.Add(-most))
		}
	}
}

// endBefore cancels the head queries that started before the given time.
func (r *openReads) endBefore(at time.Time) {
	r.mu.Lock()
	var late []*headQuerier
	for q := range r.heads {
		if q.since.Before(at) {
			late = append(late, q)
		}
	}
	r.mu.Unlock()
	for _, q := range late {
		_ = q.end(errReadEnded) // the querier only reads, so a close error loses no data
	}
}

// headQuerier is a querier of the head that a compaction can cancel.
type headQuerier struct {
	storage.ChunkQuerier
	reads *openReads
	since time.Time

	db         *promtsdb.DB
	mint, maxt int64

	mu    sync.Mutex // held while the head is being read
	ended error      // error that further reads return once the querier is closed or canceled
	// hasEnded is set before a compaction may go on. A reader that does not hold mu checks it after each read.
	hasEnded atomic.Bool
}

var errClosedRead = errors.New("the querier is closed")

func (q *headQuerier) Close() error { return q.end(errClosedRead) }

func (q *headQuerier) end(why error) error {
	q.reads.mu.Lock()
	delete(q.reads.heads, q)
	q.reads.mu.Unlock()
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.ended != nil {
		return nil
	}
	q.ended = why
	q.hasEnded.Store(true)
	return q.ChunkQuerier.Close()
}

// read calls f, which reads the head, unless the querier was closed or canceled.
func (q *headQuerier) read(f func()) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.ended == nil {
		f()
	}
	return q.ended
}

func (q *headQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	var set storage.ChunkSeriesSet
	err := q.read(func() {
		if set = q.selectStored(ctx, sorted, hints, ms); set == nil {
			set = &headSet{ChunkSeriesSet: q.ChunkQuerier.Select(ctx, sorted, hints, ms...), q: q}
		}
	})
	if err != nil {
		return storage.ErrChunkSeriesSet(err)
	}
	return set
}

// headSet is the series set of a headQuerier for a Select in which the TSDB trims or merges chunks.
type headSet struct {
	storage.ChunkSeriesSet
	q     *headQuerier
	ended error
}

func (s *headSet) Next() (ok bool) {
	s.ended = s.q.read(func() { ok = s.ChunkSeriesSet.Next() })
	return ok
}

func (s *headSet) At() storage.ChunkSeries {
	return &headSeries{ChunkSeries: s.ChunkSeriesSet.At(), q: s.q}
}

func (s *headSet) Err() error {
	if s.ended != nil {
		return s.ended
	}
	return s.ChunkSeriesSet.Err()
}

// headSeries is a series of a headQuerier.
type headSeries struct {
	storage.ChunkSeries
	q *headQuerier
}

func (s *headSeries) Iterator(reuse chunks.Iterator) chunks.Iterator {
	it, ok := reuse.(*headChunks)
	if !ok {
		it = &headChunks{}
	}
	it.q = s.q
	it.ended = s.q.read(func() { it.all = s.ChunkSeries.Iterator(it.all) })
	return it
}

// headChunks iterates over the chunks of a headSeries.
type headChunks struct {
	q     *headQuerier
	all   chunks.Iterator
	ended error
}

func (s *headChunks) Next() (ok bool) {
	if s.ended == nil {
		s.ended = s.q.read(func() { ok = s.all.Next() })
	}
	return ok
}

func (s *headChunks) At() chunks.Meta {
	m := s.all.At()
	m.Ref = 0 // see IsMapped
	return m
}

func (s *headChunks) Err() error {
	if s.ended != nil {
		return s.ended
	}
	return s.all.Err()
}
