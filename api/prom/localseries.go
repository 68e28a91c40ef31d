package prom

import (
	"context"
	"errors"
	"slices"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/muster-metrics/muster/api/budget"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
)

// localSeries are this node's own series. They are read while the query uses them, and their chunks stay
// where the storage has them until the querier is closed.
type localSeries struct {
	ctx     context.Context // of the select, which the set does not outlive
	querier *querier
	read    *tenantRead
	req     *peerpb.SelectRequest
	// copied says that many tenants are read, so that none may stay open until the query ends.
	copied bool

	data     storage.ChunkQuerier // nil before the first Next
	stores   []*peerpb.StoreAnswer
	set      storage.ChunkSeriesSet
	it       chunks.Iterator
	chunks   []chunk // of the series that is read
	kept     slab[chunk]
	replicas slab[replica]
	current  *replica
	count    int64
	owed     int64 // bytes that were not charged yet
	ended    bool
	closed   bool
}

// chargeStep is how many bytes are charged at a time.
const chargeStep = 64 << 10

// Next is part of storage.SeriesSet. If the read fails, the set ends, as that of another member does.
func (s *localSeries) Next() bool {
	if s.ended {
		return false
	}
	err := s.next()
	if err == nil && s.current != nil {
		return true
	}
	s.ended = true
	if err == nil {
		err = s.charge(0)
	}
	node := s.querier.api.cfg.Self
	switch {
	case s.querier.failure() != nil: // it used too much
	case err != nil:
		s.querier.memberFailed(s.ctx, node, budget.StatusError(s.ctx, "read tenant "+s.req.Tenant, err))
	default:
		s.querier.memberAnswered(s.read, node, &peerpb.Provenance{Stores: s.stores, Revision: s.querier.api.members.local.state().Revision()})
	}
	if s.copied {
		s.close()
	}
	return false
}

// next reads the next series; current is nil after the last one.
func (s *localSeries) next() error {
	s.current = nil
	if s.data == nil {
		if err := s.open(); err != nil {
			return err
		}
	}
	if s.req.Limit > 0 && s.count == s.req.Limit {
		return nil
	}
	if err := s.ctx.Err(); err != nil {
		return err
	}
	if !s.set.Next() {
		return s.set.Err()
	}
	s.count++
	series := s.set.At()
	s.current = &s.replicas.keep(replica{labels: series.Labels(), period: period{s.req.MinTime, s.req.MaxTime}})[0]
	if s.req.SkipChunks {
		return s.charge(replicaCost)
	}
	size := int64(replicaCost)
	s.chunks = s.chunks[:0]
	for s.it = series.Iterator(s.it); s.it.Next(); {
		m := s.it.At()
		data := m.Chunk.Bytes()
		if s.copied {
			data = slices.Clone(data)
		}
		s.chunks = append(s.chunks, chunk{m.MinTime, m.MaxTime, m.Chunk.Encoding(), data})
		size += int64(len(data)) + chunkCost
	}
	s.current.chunks = s.kept.keep(s.chunks...)
	return errors.Join(s.it.Err(), s.charge(size))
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
	s.set = s.data.Select(s.ctx, true, selectHints(s.req), ms...)
	return nil
}

func (s *localSeries) close() {
	if s.data != nil && !s.closed {
		s.closed = true
		s.querier.api.members.local.close(s.data, tsdb.Key{Tenant: s.req.Tenant, Incarnation: s.req.Incarnation})
	}
}

// charge charges memory in steps; 0 charges what is left.
func (s *localSeries) charge(n int64) error {
	if s.owed += n; n > 0 && s.owed < chargeStep {
		return nil
	}
	n, s.owed = s.owed, 0
	return s.querier.read(n)
}

// At is part of storage.SeriesSet.
func (s *localSeries) At() storage.Series { return s.current }

// Err is only an error of the query itself.
func (s *localSeries) Err() error { return s.querier.failure() }

// Warnings is part of storage.SeriesSet.
func (s *localSeries) Warnings() annotations.Annotations { return nil }
