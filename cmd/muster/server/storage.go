package server

import (
	"context"
	"errors"
	"sync"

	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/ingest/gate"
	"github.com/muster-metrics/muster/ingest/replica"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/deleted"
	"github.com/muster-metrics/muster/tsdb/throttle"
)

// storage adapts the TSDB to the storage interface of the write path, because the packages tsdb and
// ingest do not import each other.
type storage struct{ db *tsdb.DB }

// outcomes pools the buffers for the TSDB's append results, one per in-flight append.
var outcomes = sync.Pool{New: func() any { return new([]tsdb.Outcome) }}

func (s storage) Append(ctx context.Context, tenant string, incarnation uint64, share *wire.Reader, repeat, replicated bool, out []peerpb.Outcome) (opening uint64, born int, err error) {
	buf := outcomes.Get().(*[]tsdb.Outcome)
	defer outcomes.Put(buf)
	if cap(*buf) < len(out) {
		*buf = make([]tsdb.Outcome, len(out))
	}
	got := (*buf)[:len(out)]
	opening, born, err = s.db.Append(ctx, tsdb.Key{Tenant: tenant, Incarnation: incarnation}, share, repeat, replicated, got)
	for i, o := range got {
		out[i] = peerpb.Outcome(o) // a test checks that tsdb.Outcome and peerpb.Outcome have the same values
	}
	if errors.Is(err, throttle.ErrThrottled) {
		err = gate.Throttled(err)
	}
	return opening, born, err
}

func (s storage) Sync(ctx context.Context, tenant string, incarnation uint64) error {
	return s.db.Sync(ctx, tsdb.Key{Tenant: tenant, Incarnation: incarnation})
}

func (s storage) Uncount(ctx context.Context, tenant string, incarnation uint64, share *wire.Reader) error {
	return s.db.Uncount(ctx, tsdb.Key{Tenant: tenant, Incarnation: incarnation}, share)
}

func (s storage) FindActive(ctx context.Context, tenant string, incarnation uint64, series [][]byte) ([]bool, error) {
	return s.db.Usage().FindActive(ctx, tsdb.Key{Tenant: tenant, Incarnation: incarnation}, series)
}

func (s storage) Admit(ctx context.Context, tenant string, incarnation uint64, series [][]byte) error {
	return s.db.Usage().Admit(ctx, tsdb.Key{Tenant: tenant, Incarnation: incarnation}, series)
}

func (s storage) ReadSeries(ctx context.Context, tenant string, incarnation uint64, series [][]byte, mint, maxt int64, visit func(int, chunkenc.Iterator)) error {
	err := s.db.ReadSeries(ctx, tsdb.Key{Tenant: tenant, Incarnation: incarnation}, series, mint, maxt, visit)
	if errors.Is(err, tsdb.ErrUnknownTenant) { // the tenant was just created and has no samples on this node
		return nil
	}
	return err
}

func (s storage) AppendExemplars(ctx context.Context, tenant string, incarnation uint64, share *wire.Reader, out []peerpb.Outcome) error {
	got := make([]tsdb.Outcome, len(out))
	err := s.db.AppendExemplars(ctx, tsdb.Key{Tenant: tenant, Incarnation: incarnation}, share, got)
	for i, o := range got {
		out[i] = peerpb.Outcome(o)
	}
	return err
}

func (s storage) AppendMetadata(ctx context.Context, tenant string, incarnation uint64, all []replica.Metadata) error {
	families := make([]tsdb.Metadata, len(all))
	for i, m := range all {
		families[i] = tsdb.Metadata(m)
	}
	return s.db.AppendMetadata(ctx, tsdb.Key{Tenant: tenant, Incarnation: incarnation}, families)
}

func (n *Node) deletions(key tsdb.Key) deleted.Set { return read.DeletionsOf(n.Cluster.State(), key) }
