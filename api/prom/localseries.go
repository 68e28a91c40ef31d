package prom

import (
	"cmp"
	"context"
	"slices"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/api/budget"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
)

// localSeries are what this node has of a select. Their chunks stay where the storage has them until the
// querier is closed.
type localSeries struct {
	parts          [][]replica // all series, in order
	series, chunks int         // how many
}

const (
	chargeStep = 64 << 10 // how many bytes are charged at a time
	maxPart    = 512      // series
)

// readOwn reads this node's series. If that fails, those until then are used, as of another member.
func (q *querier) readOwn(ctx context.Context, i *tenantRead, req *peerpb.SelectRequest) *localSeries {
	own, node := &localSeries{}, q.api.cfg.Self
	stores, err := own.read(ctx, q, req)
	switch {
	case q.failure() != nil: // it used too much
	case err != nil:
		q.memberFailed(ctx, node, budget.StatusError(ctx, "read tenant "+req.Tenant, err))
	default:
		q.memberAnswered(i, node, &peerpb.Provenance{Stores: stores, Revision: q.api.members.local.state().Revision()})
	}
	return own
}

// read reads the series, and returns which stores they are from.
func (s *localSeries) read(ctx context.Context, q *querier, req *peerpb.SelectRequest) ([]*peerpb.StoreAnswer, error) {
	ms, err := budget.ParseMatchers(nil, req.Matchers, matchTypes) // charged with the expression
	if err != nil {
		return nil, err
	}
	reader, key := q.api.members.local, tsdb.Key{Tenant: req.Tenant, Incarnation: req.Incarnation}
	data, stores, err := reader.open(ctx, key, req.MinTime, req.MaxTime)
	if err != nil {
		return nil, err
	}
	if q.scope.all { // many tenants are read, so none may stay open until the query ends
		defer reader.close(data, key)
	} else {
		q.closeLater(func() { reader.close(data, key) })
	}
	if req.Limit <= 0 {
		ctx = tsdb.WithReadAhead(ctx, q.account, nil)
	}
	lookups := q.api.cfg.Memory.Open(q.scope.tenant)
	defer lookups.Close()
	return stores, s.keep(ctx, q.query, req, lookups.Querier(data).Select(ctx, true, selectHints(req), ms...))
}

// keep adds the series of a set, and charges them.
func (s *localSeries) keep(ctx context.Context, q *query, req *peerpb.SelectRequest, set storage.ChunkSeriesSet) error {
	var (
		it   chunks.Iterator
		read []chunk // of one series
		kept slab[chunk]
		owed int64 // bytes that were not charged yet
	)
	for (req.Limit <= 0 || int64(s.series) < req.Limit) && set.Next() {
		series := set.At()
		if read, owed = read[:0], owed+replicaCost; !req.SkipChunks {
			for it = series.Iterator(it); it.Next(); {
				m := it.At()
				data := m.Chunk.Bytes()
				if q.scope.all {
					data = slices.Clone(data)
				}
				read, owed = append(read, chunk{m.MinTime, m.MaxTime, m.Chunk.Encoding(), 0, data}), owed+int64(len(data))+chunkCost
			}
			if err := it.Err(); err != nil {
				return err
			}
		}
		s.add(replica{series.Labels(), kept.keep(read...), period{req.MinTime, req.MaxTime}, nil})
		if owed >= chargeStep {
			if err := cmp.Or(ctx.Err(), q.read(owed)); err != nil {
				return err
			}
			owed = 0
		}
	}
	return cmp.Or(set.Err(), q.read(owed))
}

func (s *localSeries) add(r replica) {
	if n := len(s.parts); n == 0 || len(s.parts[n-1]) == cap(s.parts[n-1]) {
		s.parts = append(s.parts, make([]replica, 0, min(s.series+1, maxPart)))
	}
	last := &s.parts[len(s.parts)-1]
	*last = append(*last, r)
	s.series, s.chunks = s.series+1, s.chunks+len(r.chunks)
}

// next is part of source.
func (s *localSeries) next() *replica {
	if len(s.parts) == 0 {
		return nil
	}
	first := &s.parts[0][0]
	if s.parts[0] = s.parts[0][1:]; len(s.parts[0]) == 0 {
		s.parts = s.parts[1:]
	}
	return first
}
