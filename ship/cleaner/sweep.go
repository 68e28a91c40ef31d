package cleaner

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/recheck"
)

// sweep is the progress of deleting blocks. One sweep follows each count of the bucket.
type sweep struct {
	sweeper  listing.Sweeper
	failures atomic.Pointer[[]error]
	deleted  prometheus.Counter
	// repeatAt is the time of the sweep that confirms new failures, or zero.
	repeatAt time.Time
}

// report publishes the failures of a sweep, unless they are new or the bucket does not work. The sweep is then repeated.
func (s *sweep) report(ctx context.Context, failures []error) {
	known := *cmp.Or(s.failures.Load(), new([]error))
	isNew := func(err error) bool {
		return !slices.ContainsFunc(known, func(other error) bool { return other.Error() == err.Error() })
	}
	if slices.ContainsFunc(failures, isNew) && (s.repeatAt.IsZero() || listing.CheckReads(ctx, s.sweeper.Purger.Inventory.Monitor) != nil) {
		s.repeatAt = time.Now().Add(recheck.Delay)
		return
	}
	s.repeatAt = time.Time{}
	s.failures.Store(&failures)
}

func newSweep(cfg Config) *sweep {
	now := func() time.Time {
		if !cfg.MayDelete() {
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
	unwanted := func(b *catalogue.Block) bool { return isUnwanted(cfg.Cluster.State(), b, cfg.DeletionTime()) }
	return &sweep{
		sweeper: listing.Sweeper{
			Dir: cfg.ScratchDir, Limits: cfg.Limits, Rechecks: cfg.Rechecks,
			Delay: cfg.DeleteDelay, Now: now, IsWanted: isWanted, IsUnwanted: unwanted,
		},
		deleted: promauto.With(cfg.Reg).NewCounter(prometheus.CounterOpts{
			Name: "muster_bucket_deleted_blocks_total", Help: "Marked blocks and unfinished uploads that this node has deleted from the bucket.",
		}),
	}
}

// DeleteErrors returns why this node has left blocks that were due for deletion or had expired.
func (p *Cleaner) DeleteErrors() []error {
	none := new([]error)
	return slices.Concat(*cmp.Or(p.sweep.failures.Load(), none), *cmp.Or(p.retentionErrs.Load(), none))
}

// RunSweeps deletes blocks after each listing until ctx is canceled. It runs beside Run, because a sweep downloads
// replacements, which must not delay the catalogue. It requires Config.Marker.
func (p *Cleaner) RunSweeps(ctx context.Context) error {
	s, marker := p.sweep, p.cfg.Marker
	s.sweeper.Purger = &listing.Purger{Bucket: marker.Bucket, Uploads: marker.Uploads, Inventory: marker.Inventory}
	var sweptMs int64
	timing.Every(ctx, p.cfg.Timing.Interval(p.cfg.Interval), func() {
		listed := marker.Inventory.Catalogue()
		if listed == nil { // another node lists the bucket
			s.failures.Store(nil)
			s.repeatAt = time.Time{}
			return
		}
		due := listed.ListedMs != sweptMs
		if !s.repeatAt.IsZero() {
			due = time.Now().After(s.repeatAt)
		}
		if !due || s.sweeper.Now().IsZero() || !p.IsLister() {
			return
		}
		sweptMs = listed.ListedMs
		got := s.sweeper.Sweep(ctx)
		s.deleted.Add(float64(got.Deleted))
		s.report(ctx, got.Failures)
		if got.Deleted > 0 {
			p.cfg.Log.Info("deleted blocks from the bucket", "blocks", got.Deleted)
		}
		if len(got.Failures) > 0 && ctx.Err() == nil {
			p.cfg.Log.Warn("failed to delete blocks from the bucket, retrying", "tenants", len(got.Failures), "err", got.Failures[0])
		}
	})
	return nil
}
