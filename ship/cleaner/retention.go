package cleaner

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/listing"
)

// pruneInterval is the time between two searches for unused upload records.
const pruneInterval = 24 * time.Hour

// retentionPass is the progress of applying the bucket retention of all tenants. One pass follows
// each count of the bucket.
type retentionPass struct {
	doneFor   time.Time // the listing for which the last pass was completed
	after     string    // the last tenant that the running pass has visited
	leftAlone int
	failures  []error
	marked    bool // whether the pass has marked a block
	prunedAt  time.Time
}

type retentionMetrics struct {
	marked, failures prometheus.Counter
	leftAlone        prometheus.Gauge
}

func newRetentionMetrics(reg prometheus.Registerer) retentionMetrics {
	f := promauto.With(reg)
	return retentionMetrics{
		marked:    f.NewCounter(prometheus.CounterOpts{Name: "muster_bucket_retention_marked_blocks_total", Help: "Blocks marked for deletion because they were past their tenant's bucket_retention."}),
		failures:  f.NewCounter(prometheus.CounterOpts{Name: "muster_bucket_retention_failures_total", Help: "Failed attempts to apply a tenant's bucket_retention. They are retried."}),
		leftAlone: f.NewGauge(prometheus.GaugeOpts{Name: "muster_bucket_retention_left_alone_blocks", Help: "Expired blocks that are not marked, because they may hold data of another cluster."}),
	}
}

func (p *Cleaner) resetRetention() {
	p.retention = retentionPass{}
	p.retentionErrs.Store(nil)
	p.cfg.Marker.Recheck()
	p.metrics.leftAlone.Set(0)
}

// applyRetention marks the expired blocks of all tenants once after each count. After countTimeout
// it pauses between two tenants, and the next call resumes. A failure affects only its tenant.
func (p *Cleaner) applyRetention(ctx context.Context, now time.Time) {
	pass := &p.retention
	if !p.counted || pass.doneFor.Equal(p.listedAt) || p.cfg.DeletionTime().IsZero() {
		return
	}
	began, paused := time.Now(), false
	st := p.cfg.Cluster.State()
	st.WalkTenants(pass.after, func(t *clusterpb.Tenant) bool {
		var err error
		if st.Purge(t.GetId()) == nil { // during a purge, an imported block may belong to the deleted tenant
			err = p.cfg.Marker.RecordImports(ctx, t.GetId(), t.GetIncarnation())
		}
		if err = errors.Join(err, p.expire(ctx, t)); err != nil && ctx.Err() == nil {
			p.metrics.failures.Inc()
			pass.failures = append(pass.failures, fmt.Errorf("apply the bucket_retention of tenant %s: %w", t.GetId(), err))
			p.cfg.Log.Warn("failed to apply bucket retention, retrying", "tenant", t.GetId(), "err", err)
		}
		pass.after, paused = t.GetId(), ctx.Err() != nil || time.Since(began) > countTimeout
		return !paused
	})
	if paused {
		return
	}
	p.retentionErrs.Store(new(pass.failures))
	pass.failures = nil
	p.metrics.leftAlone.Set(float64(pass.leftAlone))
	pass.doneFor, pass.after, pass.leftAlone = p.listedAt, "", 0
	if pass.marked {
		p.listedAt, pass.marked = time.Time{}, false // the catalogue must show the marks
	}
	if now.Sub(pass.prunedAt) < pruneInterval {
		return
	}
	pass.prunedAt = now
	p.cfg.Marker.Recheck()
	if err := p.cfg.Marker.PruneRecords(ctx, p.cfg.DeletionTime()); err != nil && ctx.Err() == nil {
		p.cfg.Log.Warn("failed to delete unused upload records", "err", err)
	}
}

func (p *Cleaner) expire(ctx context.Context, t *clusterpb.Tenant) error {
	got, err := p.cfg.Marker.ApplyRetention(ctx, listing.Retention{
		Tenant: t.GetId(), Incarnation: t.GetIncarnation(),
		Limit: func(bucketTime time.Time) int64 { return p.limitOf(t, bucketTime) },
	})
	p.retention.leftAlone += got.LeftAlone
	if got.New > 0 {
		p.retention.marked = true
		p.metrics.marked.Add(float64(got.New))
		p.cfg.Log.Info("marked expired blocks for deletion", "tenant", t.GetId(), "blocks", got.New, "left_alone", got.LeftAlone)
	}
	return err
}

// limitOf implements listing.Retention.Limit with the current control state and time.
func (p *Cleaner) limitOf(t *clusterpb.Tenant, bucketTime time.Time) int64 {
	now := p.cfg.DeletionTime() // zero unless the state is current, so it is read before the state
	st := p.cfg.Cluster.State()
	current := st.Tenant(t.GetId())
	if now.IsZero() || current.GetIncarnation() != t.GetIncarnation() {
		return 0
	}
	return st.BucketLimit(current, min(now.UnixMilli(), bucketTime.UnixMilli()))
}
