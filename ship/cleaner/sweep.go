package cleaner

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// sweep is the progress of deleting blocks. One sweep follows each count of the bucket.
type sweep struct {
	sweeper  ship.Sweeper
	doneFor  time.Time // the listing for which the last sweep was completed
	failures atomic.Pointer[[]error]
	deleted  prometheus.Counter
}

func newSweep(cfg Config) *sweep {
	now := func() time.Time {
		if cfg.MayDelete == nil || !cfg.MayDelete() {
			return time.Time{}
		}
		return cfg.DeletionTime()
	}
	isWanted := func(b *catalogue.Block) bool {
		st := cfg.Cluster.State()
		t := st.TenantWithData(b.Tenant)
		if t == nil || b.Owner != 0 && b.Owner != t.GetIncarnation() {
			return false
		}
		limit := st.BucketLimit(t, cfg.DeletionTime().UnixMilli())
		return limit <= 0 || b.MaxTime > limit
	}
	return &sweep{
		sweeper: ship.Sweeper{Purger: cfg.Marker, Delay: cfg.DeleteDelay, Now: now, IsWanted: isWanted},
		deleted: promauto.With(cfg.Reg).NewCounter(prometheus.CounterOpts{
			Name: "muster_bucket_deleted_blocks_total", Help: "Marked blocks and unfinished uploads that this node has deleted from the bucket.",
		}),
	}
}

func (s *sweep) reset() {
	s.doneFor = time.Time{}
	s.failures.Store(nil)
}

// DeleteErrors returns why this node's last sweep has left blocks that were due for deletion.
func (p *Cleaner) DeleteErrors() []error { return *cmp.Or(p.sweep.failures.Load(), new([]error)) }

func (p *Cleaner) deleteBlocks(ctx context.Context) {
	s := p.sweep
	if !p.counted || p.listedAt.IsZero() || s.doneFor.Equal(p.listedAt) || s.sweeper.Now().IsZero() {
		return
	}
	got := s.sweeper.Sweep(ctx, countTimeout)
	s.deleted.Add(float64(got.Deleted))
	s.failures.Store(&got.Failures)
	if !got.Paused || got.Deleted == 0 {
		s.doneFor = p.listedAt
	}
	if got.Deleted > 0 {
		p.cfg.Log.Info("deleted blocks from the bucket", "blocks", got.Deleted)
	}
	if len(got.Failures) > 0 && ctx.Err() == nil {
		p.cfg.Log.Warn("failed to delete blocks from the bucket, retrying", "tenants", len(got.Failures), "err", got.Failures[0])
	}
}
