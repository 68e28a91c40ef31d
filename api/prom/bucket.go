package prom

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/api/history"
	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/reader"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// The bucket is one more source of a read. The members are still read for the entire
// time range, because only they have late samples and blocks that await their upload. The merge removes the
// samples that both have.

// bucketReads holds the state that one query's reads from the bucket share.
type bucketReads struct {
	mu       sync.Mutex
	failures history.Failures // the query's later reads do not wait for these gateways again
	logged   bool
	warned   map[cause.Code]bucketNote
	informed map[string]bucketNote // messages, by kind
	until    int64                 // latest time that was read from the bucket, if used is true
	used     bool
	written  map[[2]string]func() []string // sorted values by tenant and label; see valuesOnMembers
	unread   atomic.Bool                   // see cause.BucketUnread
	lookups  atomic.Int64                  // number of single series that wroteAs has looked up
}

// bucketRead is the outcome of the part of a tenantRead that concerns the bucket.
type bucketRead struct {
	border, until int64             // see history.Plan
	onMembers     []ring.Period     // see history.Plan
	infos         map[string]string // see history.Plan
	catalogue     *catalogue.Catalogue
	hasBlocks     bool
	exact         bool // see history.Plan.IsExact
	err           error
}

func newBucketRead(p *history.Plan, err error) *bucketRead {
	return &bucketRead{
		border: p.Border, until: p.Until, onMembers: p.OnMembers, infos: p.Infos,
		catalogue: p.Catalogue(), hasBlocks: !p.IsEmpty(), exact: p.IsExact(), err: err,
	}
}

// noteRead records that the result has the bucket's samples up to the given time.
func (b *bucketReads) noteRead(until int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.used || until > b.until {
		b.used, b.until = true, until
	}
}

// readsBucket reports whether the query may read the bucket.
func (q *query) readsBucket() bool {
	return q.api.cfg.History.IsEnabled(q.state) && !q.scope.membersOnly
}

// bucketSelection returns the part of a read that must go to the bucket, and whether there is one.
func (q *query) bucketSelection(ctx context.Context, t *clusterpb.Tenant, tracked *tenantRead) (history.Selection, bool) {
	if !q.readsBucket() {
		q.warnWithoutBucket(t, tracked.period)
		if !q.scope.membersOnly && q.api.cfg.History.HasImports(t, tracked.period) {
			q.bucket.note(tracked.period, nil, map[string]string{"imports": "imported samples of this time range were not read from the bucket: they need " + history.EnableAdvice})
			q.bucket.unread.Store(true)
		}
		expired := q.state.ExpiredBefore(t, q.api.cfg.Now().UnixMilli())
		if q.state.Cluster().GetUploads() != nil && max(tracked.period.Begin, t.GetCreatedMs()) < expired {
			q.bucket.unread.Store(true)
		}
		return history.Selection{}, false
	}
	plan := q.api.cfg.History.Plan(q.state, t, tracked.period, q.api.cfg.Now().UnixMilli(), sync.OnceValue(func() int64 {
		return q.api.cfg.Local.Status(tsdb.Key{Tenant: t.GetId(), Incarnation: t.GetIncarnation()}).MinTime
	}))
	if plan.IsEmpty() {
		q.recordBucket(tracked, plan, nil)
		return history.Selection{}, false
	}
	return history.Selection{
		Plan: plan, Charge: q.account.Adjust, Failures: &q.bucket.failures, Deleted: read.Deletions(t.GetDeletions()),
		WroteAs: func(original, name string, ls labels.Labels) bool { return q.wroteAs(ctx, t, original, name, ls) },
	}, true
}

// warnWithoutBucket warns if a read may need the cluster's bucket, for which this node has no configuration.
func (q *query) warnWithoutBucket(t *clusterpb.Tenant, period ring.Period) {
	cfg := &q.api.cfg
	if q.scope.membersOnly || cfg.ClusterHasBucket == nil {
		return
	}
	if history.MayNeedBucket(q.state, t, period, cfg.Now().UnixMilli()) && cfg.ClusterHasBucket() {
		text := "samples may be missing: " + cfg.Self + " cannot read the cluster's bucket; start it with --objstore.config-file"
		q.bucket.note(period, map[cause.Code]string{cause.UnknownBlocks: text}, nil)
	}
}

// recordBucket records the outcome of a plan for the completeness check.
func (q *query) recordBucket(tracked *tenantRead, plan *history.Plan, err error) {
	q.bucket.note(tracked.period, plan.Warnings, plan.Infos)
	tracked.mu.Lock()
	defer tracked.mu.Unlock()
	tracked.bucket = newBucketRead(plan, err)
}

// readBucket runs a read of the bucket, and records its outcome.
func (q *query) readBucket(ctx context.Context, tracked *tenantRead, s history.Selection, ms []*peerpb.Matcher, run func(history.Selection) error) {
	var err error
	if s.Matchers, err = budget.ParseMatchers(nil, ms, read.MatchTypes); err == nil { // no memory account, as in localSeries.read
		err = run(s)
	}
	q.recordBucket(tracked, s.Plan, err)
	if isOwnLimit(err) || errors.Is(err, history.ErrLimit) || errors.Is(err, reader.ErrFull) {
		q.Fail(err)
		return
	}
	b := &q.bucket
	if err == nil {
		b.noteRead(s.Until)
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.logged && ctx.Err() == nil {
		b.logged = true
		q.api.log.Warn("read from the bucket failed, continuing query without it", "tenant", s.Tenant.ID, "err", err)
	}
}

// bucketSeries iterates over the series that a select has read from the bucket.
type bucketSeries struct {
	query     *query
	period    dedup.Period
	done      chan struct{} // closed when the field remaining is set
	remaining []*history.Series
	charged   int64 // bytes that stay reserved until the current series has been merged
	current   dedup.Series
}

// startBucket reads a select's series from the bucket in a goroutine, for which querier.Close waits.
func (q *query) startBucket(ctx context.Context, tracked *tenantRead, s history.Selection, req *peerpb.SelectRequest) *bucketSeries {
	out := &bucketSeries{query: q, period: dedup.Period{MinTime: req.MinTime, MaxTime: req.MaxTime}, done: make(chan struct{})}
	s.Limit, s.Keep = int(req.Limit), q.keepBucketChunks()
	if req.WithPendingDeletions {
		s.Deleted = s.Deleted.Final()
	}
	q.running.Go(func() {
		defer close(out.done)
		q.readBucket(ctx, tracked, s, req.Matchers, func(s history.Selection) (err error) {
			out.remaining, err = q.api.cfg.History.Series(ctx, s, req.SkipChunks)
			return err
		})
	})
	return out
}

// next returns the next series from the bucket, or nil after the last. It implements the source
// interface.
func (s *bucketSeries) next() *dedup.Series {
	<-s.done
	s.query.account.Refund(s.charged)
	if len(s.remaining) == 0 {
		return nil
	}
	one := s.remaining[0]
	s.remaining[0], s.remaining, s.charged = nil, s.remaining[1:], one.Charged
	all := appendBucketChunks(s.current.Chunks[:0], one.Chunks)
	if !dedup.Disjoint(all) {
		all = dedup.Distinct(all)
	}
	s.current = dedup.Series{Lset: one.Labels, Chunks: all, Period: s.period}
	return &s.current
}

// keepBucketChunks returns a history.Selection.Keep function that moves chunks to the spill file.
func (q *query) keepBucketChunks() func([]history.Chunk) ([]history.Chunk, bool) {
	store, all := dedup.ChunkStore{Account: q.account}, []dedup.Chunk(nil)
	return func(received []history.Chunk) ([]history.Chunk, bool) {
		if all = store.Pack(appendBucketChunks(all[:0], received)); len(all) == 0 || all[0].Encoding != dedup.EncSpilled {
			return received, true
		}
		return []history.Chunk{{MinTime: all[0].MinTime, MaxTime: all[0].MaxTime, Encoding: dedup.EncSpilled, Data: all[0].Data}}, false
	}
}

func appendBucketChunks(all []dedup.Chunk, more []history.Chunk) []dedup.Chunk {
	for _, c := range more {
		all = append(all, dedup.Chunk{MinTime: c.MinTime, MaxTime: c.MaxTime, Encoding: c.Encoding, Mapped: c.Encoding == dedup.EncSpilled, Data: c.Data})
	}
	return all
}

// withoutBucketVote removes the bucket from the members that have each chunk of the current series.
// The bucket is a copy of the replicas, and may have a refused value beside the acknowledged value.
func (s *replicaSet) withoutBucketVote() {
	i := slices.IndexFunc(s.active, func(c cursor) bool { _, ok := c.from.(*bucketSeries); return ok })
	for k := 0; i >= 0 && k < len(s.merged); k++ {
		s.merged[k].Members &^= 1 << (i % 32)
	}
}

// bucketLabels returns a tenant's label names or values in the bucket, for the times that the
// members may lack. The tracked argument is the members' read of the same request.
func (q *query) bucketLabels(ctx context.Context, t *clusterpb.Tenant, tracked *tenantRead, req *peerpb.LabelsRequest) (found []string) {
	if s, ok := q.bucketSelection(ctx, t, tracked); ok {
		s.Limit = int(req.Limit)
		q.readBucket(ctx, tracked, s, req.Matchers, func(s history.Selection) (err error) {
			found, err = q.api.cfg.History.Labels(ctx, s, req.Name)
			return err
		})
	}
	return found
}

// bucketCopy returns the bucket as a copy of store s, if the store is in the bucket only and this
// read has received the bucket's samples.
func (i *tenantRead) bucketCopy(st *state.State, s ring.Store) []coverage.Copy {
	if i.bucket == nil || i.bucket.err != nil || i.period.Begin >= i.bucket.border || !history.InBucketOnly(st, s) {
		return nil
	}
	return []coverage.Copy{{Node: s, Gaps: []coverage.Gap{{Period: ring.Period{Begin: i.bucket.border, End: coverage.FarTime + 1}}}}}
}

// checkBucket records in v whether reading the bucket failed, and which unresponsive members may have
// samples that are past the retention but not in the bucket yet. Stores that are gone or have lost
// samples cause at most a warning for these times, because they are not repaired.
func (i *tenantRead) checkBucket(v *completeness, view coverage.View, t *clusterpb.Tenant) {
	if i.bucket == nil {
		return
	}
	if i.bucket.err != nil && (v.failedBucket == nil || i.bucket.until > v.failedBucket.until) {
		v.failedBucket = i.bucket
	}
	i.checkOnMembers(v, view, t)
	i.checkBucketLosses(v, view, t)
	retention := v.state.TenantConfig(t).Retention
	if retention == 0 || i.period.Begin >= view.Now-retention {
		return
	}
	expired := ring.Period{Begin: i.period.Begin, End: min(i.period.End, view.Now-retention-1)}
	for _, source := range coverage.UnexpiredSources(v.state, t, expired, view.Now, -coverage.FarTime) {
		if source.Kind == coverage.Epochs {
			i.addFaults(v, source, slices.DeleteFunc(view.Faults(source), func(p coverage.Part) bool { return p.Verdict != coverage.Unavailable }))
		}
	}
}

// checkBucketLosses warns if samples that have expired on the members may have been destroyed before their
// upload.
func (i *tenantRead) checkBucketLosses(v *completeness, view coverage.View, t *clusterpb.Tenant) {
	expired := ring.Period{Begin: i.period.Begin, End: min(i.period.End, v.state.ExpiredBefore(t, view.Now)-1)}
	add := func(p ring.Period) {
		if common, _ := coverage.Intersect(p, expired); common.Begin <= common.End {
			v.bucketLosses = state.MergeBucketLosses(v.bucketLosses, &clusterpb.BucketLoss{BeginMs: p.Begin, EndMs: p.End})
		}
	}
	for _, l := range t.GetBucketLosses() {
		add(ring.Period{Begin: l.GetBeginMs(), End: l.GetEndMs()})
	}
	if expired.Begin > expired.End {
		return
	}
	unrecorded := ring.Period{Begin: max(expired.Begin, state.UnshippedFrom(v.state, t, view.Now)), End: expired.End}
	for _, source := range coverage.UnexpiredSources(v.state, t, unrecorded, view.Now, -coverage.FarTime) {
		for _, p := range view.UploadFaults(source) {
			if p.Verdict != coverage.Unavailable || source.Kind != coverage.Epochs { // checkBucket reports the others
				add(p.Period)
			}
		}
	}
}

// checkOnMembers warns if the read relies on the members' copies of recent uploads, although the stores
// that had them have left or lost samples.
func (i *tenantRead) checkOnMembers(v *completeness, view coverage.View, t *clusterpb.Tenant) {
	copies := view.Copies
	view.Copies = func(s ring.Store) []coverage.Copy {
		if history.InBucketOnly(v.state, s) {
			return nil
		}
		return copies(s)
	}
	for _, p := range i.bucket.onMembers {
		for _, source := range coverage.UnexpiredSources(v.state, t, p, view.Now, -coverage.FarTime) {
			v.uploadsUnread = v.uploadsUnread || len(view.Faults(source)) > 0
		}
	}
}
