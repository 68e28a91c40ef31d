package tsdb

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// A Scan has the same chunks as a Select with AsSpans, but neither sorts nor merges the series. It has one entry for a
// series in the head, and one for the series in each block. Several goroutines can read the entries, in any order and
// repeatedly. An entry of the head may then have gained samples.
type Scan struct {
	period  dedup.Period
	parts   []scanPart
	entries int
	chunks  int64
	readers []*ScanReader
}

// A scanPart has the entries of the head or of a block.
type scanPart struct {
	first int // the index of its first entry
	refs  []storage.SeriesRef
	open  func() (partReader, error)
}

// A partReader serves one goroutine.
type partReader interface {
	// read appends the chunks of a series, whose data is valid until the next call unless it is mapped.
	read(ref storage.SeriesRef, all []dedup.Chunk) (labels.Labels, []dedup.Chunk, error)
	Close() error
}

// NewScan looks up the series in a querier for the period. It must be closed before the querier. It charges the account,
// which the caller must close.
func NewScan(ctx context.Context, q storage.ChunkQuerier, period dedup.Period, ms []*labels.Matcher, memory *budget.Account) (*Scan, error) {
	if err := memory.ChargeLookup(ctx, q, ms); err != nil {
		return nil, err
	}
	s := &Scan{period: period}
	hints := &storage.SelectHints{Start: period.MinTime, End: period.MaxTime, DisableTrimming: true, Func: AsSpans}
	lookup := scanLookup{scan: s, hints: hints, matchers: ms, memory: memory}
	for _, part := range partsOf(q, ms) {
		if err := lookup.add(ctx, part); err != nil {
			return nil, err
		}
		pace.Progress(ctx)
	}
	return s, nil
}

// partsOf returns queriers that together have the same stored chunks as q.
func partsOf(q storage.ChunkQuerier, ms []*labels.Matcher) (parts []storage.ChunkQuerier) {
	switch inner := deleted.Bypass(q, ms).(type) {
	case *querier:
		return partsOf(inner.ChunkQuerier, ms)
	case mergedQuerier:
		if slices.ContainsFunc(inner.parts, hasRulings) {
			return []storage.ChunkQuerier{inner}
		}
		for _, part := range inner.parts {
			parts = append(parts, partsOf(part, ms)...)
		}
		return parts
	default:
		return []storage.ChunkQuerier{inner}
	}
}

// addPart adds entries that have samples in at most an inclusive range.
func (s *Scan) addPart(refs []storage.SeriesRef, mint, maxt int64, open func() (partReader, error)) {
	const chunkMs = int64(30 * time.Minute / time.Millisecond)
	if len(refs) == 0 {
		return
	}
	s.parts = append(s.parts, scanPart{first: s.entries, refs: refs, open: open})
	s.entries += len(refs)
	mint, maxt = max(mint, s.period.MinTime), min(maxt, s.period.MaxTime)
	if mint <= maxt {
		s.chunks += int64(len(refs)) + int64(len(refs))*((maxt-mint)/1000)/(chunkMs/1000)
	}
}

// Len returns the number of entries. Some may have no chunks.
func (s *Scan) Len() int { return s.entries }

// Chunks estimates the number of chunks of all entries.
func (s *Scan) Chunks() int64 { return s.chunks }

// Close closes the readers. It is idempotent.
func (s *Scan) Close() {
	for _, r := range s.readers {
		for _, part := range r.parts {
			if part != nil {
				_ = part.Close() // it has only read
			}
		}
	}
	s.readers = nil
}

// A ScanReader reads entries for one goroutine.
type ScanReader struct {
	scan  *Scan
	parts []partReader // nil until a part is read
	last  int          // the part of the last entry
}

// Reader returns the reader with a number, which is at most the number of earlier readers. It is not safe for
// concurrent use.
func (s *Scan) Reader(n int) *ScanReader {
	if n == len(s.readers) {
		s.readers = append(s.readers, &ScanReader{scan: s})
	}
	return s.readers[n]
}

// Read appends the chunks of an entry. Unless it is mapped, their data is valid until the next read of the same head or
// block. The labels of an entry without chunks are undefined.
func (r *ScanReader) Read(entry int, all []dedup.Chunk) (labels.Labels, []dedup.Chunk, error) {
	parts := r.scan.parts
	if p := &parts[r.last]; entry < p.first || entry >= p.first+len(p.refs) {
		r.last = sort.Search(len(parts), func(i int) bool { return parts[i].first > entry }) - 1
	}
	if r.parts == nil {
		r.parts = make([]partReader, len(parts))
	}
	p := &parts[r.last]
	if r.parts[r.last] == nil {
		opened, err := p.open()
		if err != nil {
			return labels.EmptyLabels(), nil, err
		}
		r.parts[r.last] = opened
	}
	return r.parts[r.last].read(p.refs[entry-p.first], all)
}

// Select returns the series of some entries in label order, as a Select would. It charges the account for them.
func (s *Scan) Select(ctx context.Context, entries []uint32, memory *budget.Account) ([]dedup.Series, error) {
	k := seriesKeeper{period: s.period, store: dedup.ChunkStore{Account: memory}}
	reader := s.Reader(0)
	var read []dedup.Chunk
	for _, entry := range entries {
		ls, all, err := reader.Read(int(entry), read[:0])
		if err != nil {
			return nil, err
		}
		if err := k.keep(ctx, ls, all); err != nil {
			return nil, err
		}
		read = all
	}
	order := make([]*dedup.Series, len(k.all))
	for i := range order {
		order[i] = &k.all[i]
	}
	slices.SortFunc(order, func(a, b *dedup.Series) int {
		if byLabels := labels.Compare(a.Lset, b.Lset); byLabels != 0 {
			return byLabels
		}
		return cmp.Compare(a.Chunks[0].MinTime, b.Chunks[0].MinTime)
	})
	var out []dedup.Series
	for _, next := range order {
		if n := len(out); n > 0 && labels.Equal(out[n-1].Lset, next.Lset) {
			out[n-1].Chunks = append(out[n-1].Chunks, next.Chunks...)
			k.uncharged -= dedup.SeriesCost + int64(next.Lset.ByteSize())
		} else {
			out = append(out, *next)
		}
	}
	return out, memory.Adjust(k.uncharged)
}

// A seriesKeeper copies series that have chunks.
type seriesKeeper struct {
	period    dedup.Period
	store     dedup.ChunkStore
	all       []dedup.Series
	uncharged int64
}

func (k *seriesKeeper) keep(ctx context.Context, ls labels.Labels, read []dedup.Chunk) error {
	const chargeStep = 64 << 10
	if len(read) == 0 {
		return nil
	}
	kept, size := k.store.Keep(nil, read, true)
	k.all = append(k.all, dedup.Series{Lset: ls, Chunks: kept, Period: k.period})
	k.uncharged += dedup.SeriesCost + size + int64(ls.ByteSize())
	if k.uncharged < chargeStep {
		return nil
	}
	pace.Progress(ctx)
	size, k.uncharged = k.uncharged, 0
	return cmp.Or(ctx.Err(), k.store.Account.Charge(size))
}
