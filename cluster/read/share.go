package read

import (
	"cmp"
	"context"
	"errors"
	"math/bits"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/proto/temporality"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/fold"
)

// A fold on the members has two rounds. First, every member that a select would ask reads its series, and sends a digest
// of each. The querying node then returns a verdict for each digest. If all holders of a series have the same chunks, one
// of them evaluates it. Any other series travels, and is merged as in a select. The fold therefore sees the same samples
// as a select.

const (
	// Memory in bytes for each entry of the scan: while the digests are sorted, and until the end.
	sortingBytes, entryBytes = 24 + 8, 16
	// taskChunks is about the number of chunks that one task of the first round reads.
	taskChunks = 4096
)

var (
	errCollision = errors.New("two series have the same hash")
	errVanished  = errors.New("a series has left the head between the rounds")
	errVerdicts  = errors.New("the verdicts do not match the digests")
)

// A Share is one member's part in a fold.
type Share struct {
	scan    *tsdb.Scan
	period  dedup.Period
	memory  *budget.Account
	helpers *fold.Helpers

	first []uint32 // for each digest, the first entry of the series
	next  []uint32 // for each entry, the next one of its series, or 0
}

// NewShare looks up the series of a request in a querier, which must stay open until Close. It charges the account, which
// the caller must close.
func (r *Reader) NewShare(ctx context.Context, q storage.ChunkQuerier, req *peerpb.SelectRequest, ms []*labels.Matcher, memory *budget.Account) (*Share, error) {
	period := dedup.Period{MinTime: req.MinTime, MaxTime: req.MaxTime}
	scan, err := tsdb.NewScan(ctx, q, period, ms, memory)
	if err != nil {
		return nil, err
	}
	return &Share{scan: scan, period: period, memory: memory, helpers: r.helpers()}, nil
}

// Close is idempotent.
func (s *Share) Close() { s.scan.Close() }

// Chunks estimates the number of chunks of all series.
func (s *Share) Chunks() int64 { return s.scan.Chunks() }

// SelectAll returns all series in label order, instead of a fold. It charges the given account.
func (s *Share) SelectAll(ctx context.Context, memory *budget.Account) ([]dedup.Series, error) {
	entries := make([]uint32, s.scan.Len())
	for i := range entries {
		entries[i] = uint32(i)
	}
	return s.scan.Select(ctx, entries, memory)
}

// readers returns a function that hands out each of the scan's readers once.
func (s *Share) readers() func() *tsdb.ScanReader {
	taken := 0
	return func() *tsdb.ScanReader {
		taken++
		return s.scan.Reader(taken - 1)
	}
}

// Digests runs the first round.
func (s *Share) Digests(ctx context.Context, plan *fold.Plan) (Digests, error) {
	n := s.scan.Len()
	if err := s.memory.Charge(int64(n) * (sortingBytes + entryBytes + digestBytes)); err != nil {
		return nil, err
	}
	found := make([]digest, n)
	newReader := s.readers()
	size := int(max(taskChunks*int64(n)/max(s.Chunks(), int64(n), 1), 1))
	err := s.helpers.Run(ctx, n, size, func() fold.Task {
		d := &digester{reader: newReader(), plan: plan, found: found}
		return d.run
	})
	if err != nil {
		return nil, err
	}
	out := s.join(found)
	s.memory.Refund(int64(n) * sortingBytes)
	return out, nil
}

// A digester computes the digests of entries in one goroutine.
type digester struct {
	reader *tsdb.ScanReader
	plan   *fold.Plan
	found  []digest // by entry; zero for one without chunks
	chunks []dedup.Chunk
	buffer []byte
}

func (d *digester) run(_ context.Context, from, to int) error {
	for entry := from; entry < to; entry++ {
		ls, all, err := d.reader.Read(entry, d.chunks[:0])
		if err != nil {
			return err
		}
		if len(all) == 0 {
			continue
		}
		out := digest{series: max(xxhash.Sum64(tsdb.LabelBytes(ls)), 1)}
		if hasManySteps(d.plan) {
			out.group = uint32(d.plan.GroupKey(ls, &d.buffer))
		}
		all = dedup.Unpack(all, &d.chunks)
		for _, c := range all {
			if !c.HasFloats() {
				return fold.ErrHistograms
			}
			out.chunks += ChunkFingerprint(out.series, c.Encoding, c.Data)
		}
		if slices.ContainsFunc(all, dedup.Chunk.IsRuling) { // only the querying node votes
			out.chunks = 0
		}
		d.found[entry], d.chunks = out, all
	}
	return nil
}

// join links the entries of each series, and adds up their digests.
func (s *Share) join(found []digest) Digests {
	order := sortBySeries(found)
	out := make(Digests, 0, len(order)*digestBytes)
	s.first = make([]uint32, 0, len(order))
	s.next = make([]uint32, len(found))
	for len(order) > 0 {
		total := found[order[0]]
		s.first = append(s.first, order[0])
		for ; len(order) > 1 && found[order[1]].series == total.series; order = order[1:] {
			s.next[order[0]] = order[1]
			if more := found[order[1]].chunks; more == 0 || total.chunks == 0 {
				total.chunks = 0
			} else {
				total.chunks += more
			}
		}
		out = out.add(total)
		order = order[1:]
	}
	return out
}

// sortBySeries returns the entries that have chunks, sorted by their hashes and then by their indexes. The hashes are
// uniform, so it first counts them into buckets of about one.
func sortBySeries(found []digest) []uint32 {
	ends := make([]uint32, len(found)+1)
	bucketOf := func(d *digest) uint64 {
		bucket, _ := bits.Mul64(d.series, uint64(len(found)))
		return bucket
	}
	for i := range found {
		if found[i].series != 0 {
			ends[bucketOf(&found[i])+1]++
		}
	}
	for i := range found {
		ends[i+1] += ends[i]
	}
	order := make([]uint32, ends[len(found)])
	for i := range found {
		if found[i].series != 0 {
			end := &ends[bucketOf(&found[i])]
			order[*end] = uint32(i)
			*end++
		}
	}
	bySeries := func(a, b uint32) int { return cmp.Or(cmp.Compare(found[a].series, found[b].series), cmp.Compare(a, b)) }
	start := uint32(0)
	for _, end := range ends {
		if end-start > 1 {
			slices.SortFunc(order[start:end], bySeries)
		}
		start = end
	}
	return order
}

// withVerdict returns the first entries of the series that have a verdict. They are in ascending order, which is the order
// of the series in memory and on disk.
func (s *Share) withVerdict(verdicts []byte, wanted byte) (entries []uint32, _ error) {
	if len(verdicts) != len(s.first) {
		return nil, errVerdicts
	}
	chosen := make([]bool, len(s.next))
	n := 0
	for i, verdict := range verdicts {
		if verdict == wanted {
			chosen[s.first[i]] = true
			n++
		}
	}
	entries = make([]uint32, 0, n)
	for entry := 0; len(entries) < n; entry++ {
		if chosen[entry] {
			entries = append(entries, uint32(entry))
		}
	}
	return entries, nil
}

// Evaluate reads the series again that this member must evaluate, and adds them to the table. It fails for deltas if
// counterFunction is set.
func (s *Share) Evaluate(ctx context.Context, verdicts []byte, table *fold.Table, counterFunction string) error {
	entries, err := s.withVerdict(verdicts, evaluate)
	if err != nil {
		return err
	}
	newReader := s.readers()
	return table.Add(ctx, s.helpers, len(entries), func() fold.Source {
		reader, series := newReader(), &dedup.Series{Period: s.period}
		return func(i int) (*dedup.Series, error) {
			if err := s.readSeries(reader, entries[i], series); err != nil {
				return nil, err
			}
			return series, temporality.Check(counterFunction, series.Lset)
		}
	})
}

func (s *Share) readSeries(reader *tsdb.ScanReader, first uint32, into *dedup.Series) error {
	into.Chunks = into.Chunks[:0]
	for entry := first; ; {
		ls, all, err := reader.Read(int(entry), into.Chunks)
		switch {
		case err != nil:
			return err
		case len(all) == len(into.Chunks):
			return errVanished
		case entry != first && !labels.Equal(ls, into.Lset):
			return errCollision
		}
		into.Lset, into.Chunks = ls, all
		entry = s.next[entry]
		if entry == 0 {
			return nil
		}
	}
}

// Differing returns the series that differ between the members, in label order. It charges the given account.
func (s *Share) Differing(ctx context.Context, verdicts []byte, memory *budget.Account) ([]dedup.Series, error) {
	entries, err := s.withVerdict(verdicts, differs)
	if err != nil {
		return nil, err
	}
	for i := 0; i < len(entries); i++ {
		if next := s.next[entries[i]]; next != 0 {
			entries = append(entries, next)
		}
	}
	return s.scan.Select(ctx, entries, memory)
}
