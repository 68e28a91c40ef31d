package prom

import (
	"cmp"
	"context"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/api/prom/estimate"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// localSeries holds the result of a select on this node's own stores. The chunks point into the
// storage's memory or the query's spill file, and are valid until the querier is closed.
type localSeries struct {
	parts          [][]dedup.Series // all series in label order
	series, chunks int              // total number of series and chunks
}

const (
	chargeStep = 64 << 10 // bytes to read before reserving them in the query's memory account
	maxPart    = 512      // maximum number of series per element of localSeries.parts

	// maxFingerprints is the maximum number of fingerprints in one request. Each takes 12 bytes of
	// the table.
	maxFingerprints = 4 << 20
	// maxRecipients is the maximum number of members to which a node sends its fingerprints. With
	// more members, each shares too few series with the node for this to pay off.
	maxRecipients = 16
)

// readOwn reads this node's series. If the read fails, the series read so far are still used, as
// for any other member.
func (q *querier) readOwn(ctx context.Context, tracked *tenantRead, req *peerpb.SelectRequest) *localSeries {
	own := &localSeries{}
	stores, err := own.read(ctx, q, req)
	q.ownReadEnded(ctx, tracked, stores, err)
	return own
}

// ownReadEnded records the outcome of a read of this node's stores.
func (q *querier) ownReadEnded(ctx context.Context, tracked *tenantRead, stores []*peerpb.StoreAnswer, err error) {
	node := q.api.cfg.Self
	switch {
	case q.Failure() != nil: // the query exceeded a limit, so do not count this node as failed
	case err != nil:
		q.memberFailed(ctx, node, budget.StatusError(ctx, "read tenant "+tracked.tenant, err))
	default:
		q.memberResponded(tracked, node, &peerpb.Provenance{Stores: stores, Revision: q.api.cfg.State().Revision()})
	}
}

// read runs the select on the local stores, and returns the status of each store that it read.
func (s *localSeries) read(ctx context.Context, q *querier, req *peerpb.SelectRequest) ([]*peerpb.StoreAnswer, error) {
	ms, err := budget.ParseMatchers(nil, req.Matchers, read.MatchTypes) // no memory account: the matchers' memory was reserved when the expression was parsed
	if err != nil {
		return nil, err
	}
	reader, key := q.api.cfg.Local, tsdb.Key{Tenant: req.Tenant, Incarnation: req.Incarnation}
	data, stores, err := reader.Open(read.SelectContext(ctx, req), key, req.MinTime, req.MaxTime)
	if err != nil {
		return nil, err
	}
	if q.scope.addsTenantLabel() { // a query across all tenants cannot keep every tenant's querier open until the query ends
		defer reader.Release(data, key)
	} else {
		q.closeLater(func() { reader.Release(data, key) })
	}
	if req.Limit <= 0 {
		ctx = tsdb.WithReadAhead(ctx, q.account, nil)
	}
	if req.MarkCopies {
		ctx = vote.WithMarkedCopies(ctx)
	}
	lookups := q.account.Part()
	defer lookups.Close()
	return stores, s.keep(ctx, q.query, req, lookups.Querier(data).Select(ctx, true, read.SelectHints(req), ms...))
}

// keep adds the series of a set to s and reserves their memory in the query's account.
func (s *localSeries) keep(ctx context.Context, q *query, req *peerpb.SelectRequest, set storage.ChunkSeriesSet) error {
	var (
		it        chunks.Iterator
		read      []dedup.Chunk // chunks of the current series
		kept      = dedup.ChunkStore{Account: q.account}
		forecast  = estimate.SelectorOf(ctx).NewForecast()
		uncharged int64 // bytes read but not yet reserved in the query's memory account
	)
	for (req.Limit <= 0 || int64(s.series) < req.Limit) && set.Next() {
		series := set.At()
		read = read[:0]
		if !req.SkipChunks {
			for it = series.Iterator(it); it.Next(); {
				c := tsdb.ChunkOf(it.At())
				c.Mapped = c.Mapped && !q.scope.addsTenantLabel()
				read = append(read, c)
			}
			if err := it.Err(); err != nil {
				return err
			}
		}
		all, size := kept.Keep(nil, read, q.scope.addsTenantLabel())
		found := dedup.Series{Lset: series.Labels(), Chunks: all, Period: dedup.Period{MinTime: req.MinTime, MaxTime: req.MaxTime}}
		if err := forecast.Add(&found, dedup.SeriesCost+size+selectedSize(found.Lset)); err != nil {
			return err
		}
		s.add(found)
		s.chunks, uncharged = s.chunks+len(read), uncharged+dedup.SeriesCost+size
		if uncharged >= chargeStep {
			if err := cmp.Or(ctx.Err(), q.charge(uncharged)); err != nil {
				return err
			}
			uncharged = 0
		}
	}
	return cmp.Or(set.Err(), q.charge(uncharged))
}

// localSeriesOf wraps series in label order, whose memory is reserved.
func localSeriesOf(all []dedup.Series) *localSeries {
	s := &localSeries{series: len(all)}
	if len(all) > 0 {
		s.parts = [][]dedup.Series{all}
	}
	var unpacked []dedup.Chunk
	for i := range all {
		s.chunks += len(dedup.Unpack(all[i].Chunks, &unpacked))
	}
	return s
}

func (s *localSeries) add(r dedup.Series) {
	if n := len(s.parts); n == 0 || len(s.parts[n-1]) == cap(s.parts[n-1]) {
		s.parts = append(s.parts, make([]dedup.Series, 0, min(s.series+1, maxPart)))
	}
	last := &s.parts[len(s.parts)-1]
	*last = append(*last, r)
	s.series++
}

// next returns the next local series, or nil after the last. It implements the source interface.
func (s *localSeries) next() *dedup.Series {
	if len(s.parts) == 0 {
		return nil
	}
	first := &s.parts[0][0]
	if s.parts[0] = s.parts[0][1:]; len(s.parts[0]) == 0 {
		s.parts = s.parts[1:]
	}
	return first
}

// fingerprints returns the fingerprints of the local series to send to the given number of other
// members, or nil if that is not worthwhile. It also returns nil for a request with a limit,
// because omitting series would change which series a member returns first. It borrows the set's size
// from the account, once for this node and once for each member.
func (s *localSeries) fingerprints(req *peerpb.SelectRequest, others int, account *budget.Account) read.FingerprintSet {
	n := s.chunks
	if req.SkipChunks {
		n = s.series
	}
	size := 8 * (n + n/2 + 1)
	if n == 0 || n > maxFingerprints || others == 0 || others > maxRecipients || req.Limit > 0 || !account.Borrow(int64(size*(1+others))) {
		return nil
	}
	k, unpacked := make(read.FingerprintSet, size), []dedup.Chunk(nil)
	for _, part := range s.parts {
		for i := range part {
			series := k.OfSeries(part[i].Lset)
			if req.SkipChunks {
				k.Add(series)
			}
			for _, c := range dedup.Unpack(part[i].Chunks, &unpacked) {
				k.Add(read.ChunkFingerprint(series, c.Encoding, c.Data))
			}
		}
	}
	return k
}
