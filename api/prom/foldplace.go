package prom

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// minSharedChunks is the number of chunks on this node from which a second round with the members pays off.
const minSharedChunks = 2000

// foldTenant decides by this node's index where a tenant's series are folded. A node that holds none of the tenant's
// slots leaves it to the members.
func (s *foldedSelect) foldTenant(ctx context.Context, t *clusterpb.Tenant, template *peerpb.SelectRequest, ms []*labels.Matcher) storage.SeriesSet {
	p := s.planSelect(ctx, t, template)
	if p.readsBucket {
		return s.foldSet(ctx, s.startSelect(ctx, p, nil))
	}
	var own *ownShare
	var err error
	if p.readsOwn {
		own, err = s.openShare(ctx, p.req, ms)
	}
	switch {
	case errors.Is(err, errLookup): // a select may need less memory, and uses the series before an error
		return s.foldSet(ctx, s.startSelect(ctx, p, nil))
	case err != nil:
		s.ownReadEnded(ctx, p.tracked, nil, err)
	case own != nil && own.Chunks() < minSharedChunks && !s.api.cfg.FoldsOnMembers:
		return s.foldSet(ctx, s.selectSmall(ctx, p, own))
	}
	finish := s.startMemberFold(ctx, p, own)
	return &lazySet{load: func() ([]*dedup.Series, error) {
		results, err := finish()
		if err == nil {
			return results, nil
		}
		if errors.Is(err, budget.ErrBusy) { // a select would need more, so wait for other queries
			s.Fail(err)
		}
		if err := cmp.Or(ctx.Err(), s.Failure()); err != nil {
			return nil, err
		}
		s.api.log.Debug("the members have left a fold to this node", "err", err)
		s.api.metrics.foldFallbacks.WithLabelValues("members").Inc()
		s.forgetRead(p.tracked)
		return s.foldSelected(ctx, s.selectFrom(ctx, t, template))
	}}
}

// An ownShare has this node's series of a selector.
type ownShare struct {
	*read.Share
	stores []*peerpb.StoreAnswer
	memory *budget.Account
	close  func() // also releases the stores; idempotent
}

var errLookup = errors.New("look up series")

// openShare looks up this node's series, which stay readable until the querier is closed.
func (s *foldedSelect) openShare(ctx context.Context, req *peerpb.SelectRequest, ms []*labels.Matcher) (*ownShare, error) {
	reader, key := s.api.cfg.Local, tsdb.Key{Tenant: req.Tenant, Incarnation: req.Incarnation}
	data, stores, err := reader.Open(ctx, key, req.MinTime, req.MaxTime)
	if err != nil {
		return nil, err
	}
	own := &ownShare{stores: stores, memory: s.account.Part()}
	own.close = sync.OnceFunc(func() {
		if own.Share != nil {
			own.Close()
		}
		own.memory.Close()
		reader.Release(data, key)
	})
	s.closeLater(own.close)
	defer s.mayFail()()
	if own.Share, err = reader.NewShare(ctx, data, req, slices.Concat(ms, s.scope.filter), own.memory); err != nil {
		own.close()
		return nil, fmt.Errorf("%w: %w", errLookup, err)
	}
	return own, nil
}

// selectSmall runs an ordinary select without a second lookup of this node's series.
func (s *foldedSelect) selectSmall(ctx context.Context, p selectPlan, own *ownShare) storage.SeriesSet {
	kept := s.account.Part()
	endTrial := s.mayFail()
	all, err := own.SelectAll(ctx, kept)
	endTrial()
	if err != nil {
		kept.Close()
		own.close()
		return s.startSelect(ctx, p, nil)
	}
	for i := range all { // the merge charges the labels
		kept.Refund(int64(all[i].Lset.ByteSize()))
	}
	own.memory.Close()
	s.ownReadEnded(ctx, p.tracked, own.stores, nil)
	return s.startSelect(ctx, p, localSeriesOf(all))
}
