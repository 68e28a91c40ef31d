package prom

import (
	"cmp"
	"context"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/api/budget"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
)

// localSeries are this node's own series. Their chunks stay where the storage has them until the querier
// is closed.
type localSeries struct {
	ctx     context.Context // of the select, which the set does not outlive
	querier *querier
	read    *tenantRead
	req     *peerpb.SelectRequest
	// brief says that many tenants are read, so that each is closed after its last series.
	brief bool

	data    storage.ChunkQuerier // nil before the first Next
	stores  []*peerpb.StoreAnswer
	set     storage.ChunkSeriesSet
	it      chunks.Iterator
	current replica
	count   int64
	bytes   int64 // that were read and not counted yet
	closed  bool
}

// countStep is how many bytes are counted at a time.
const countStep = 64 << 10

// next is part of source. If the read fails, the series end, as those of another member do.
func (s *localSeries) next() *replica {
	found, err := s.advance()
	if s.bytes >= countStep || !found {
		err = cmp.Or(err, s.querier.count(s.bytes))
		s.bytes = 0
	}
	if found && err == nil {
		return &s.current
	}
	node := s.querier.api.cfg.Self
	switch {
	case s.querier.failure() != nil: // it used too much
	case err != nil:
		s.querier.memberFailed(s.ctx, node, budget.StatusError(s.ctx, "read tenant "+s.req.Tenant, err))
	default:
		s.querier.memberAnswered(s.read, node, &peerpb.Provenance{Stores: s.stores, Revision: s.querier.api.members.local.state().Revision()})
	}
	if s.brief {
		s.close()
	}
	return nil
}

// advance reads the next series into current.
func (s *localSeries) advance() (found bool, err error) {
	if s.data == nil {
		if err := s.open(); err != nil {
			return false, err
		}
	}
	if s.req.Limit > 0 && s.count == s.req.Limit {
		return false, nil
	}
	if err := s.ctx.Err(); err != nil {
		return false, err
	}
	if !s.set.Next() {
		return false, s.set.Err()
	}
	s.count++
	series := s.set.At()
	s.current = replica{series.Labels(), s.current.chunks[:0], period{s.req.MinTime, s.req.MaxTime}}
	s.bytes += replicaCost
	if s.req.SkipChunks {
		return true, nil
	}
	for s.it = series.Iterator(s.it); s.it.Next(); {
		m := s.it.At()
		data := m.Chunk.Bytes()
		s.current.chunks = append(s.current.chunks, chunk{m.MinTime, m.MaxTime, m.Chunk.Encoding(), data})
		s.bytes += int64(len(data)) + chunkCost
	}
	return true, s.it.Err()
}

func (s *localSeries) open() (err error) {
	ms, err := budget.ParseMatchers(s.req.Matchers, matchTypes)
	if err != nil {
		return err
	}
	key := tsdb.Key{Tenant: s.req.Tenant, Incarnation: s.req.Incarnation}
	s.data, s.stores, err = s.querier.api.members.local.open(s.ctx, key, s.req.MinTime, s.req.MaxTime)
	if err != nil {
		return err
	}
	s.querier.closeLater(s.close)
	s.set = s.data.Select(readingAhead(s.ctx, s.req, s.querier.account), true, selectHints(s.req), ms...)
	return nil
}

func (s *localSeries) close() {
	if s.data != nil && !s.closed {
		s.closed = true
		s.querier.api.members.local.close(s.data, tsdb.Key{Tenant: s.req.Tenant, Incarnation: s.req.Incarnation})
	}
}
