package prom

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/api/gateway"
	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// With Store Gateways, the bucket is one more source of a read, for the times before a border. The
// members are still read for the entire time range, because only they have late samples and blocks
// that await their upload. The merge removes the samples that both have.

const (
	// recentMs is the age below which a time counts as recent. Queries of recent times must work
	// without a gateway, even if they reach back before the creation of a new tenant.
	recentMs = int64(3 * time.Hour / time.Millisecond)
	// gatewayLagMs is the longest time from a write until a Store Gateway serves the sample: four
	// hours until its block is uploaded, and one hour until the gateway has loaded the block.
	gatewayLagMs = int64(5 * time.Hour / time.Millisecond)
	// lastScrapeMs is how long before its removal a node received an active tenant's last sample.
	lastScrapeMs = int64(defaultLookback / time.Millisecond)
)

// bucketReads holds the state that one query's reads from the bucket share.
type bucketReads struct {
	mu      sync.Mutex
	err     error             // first failure of a gateway; the query's later reads do not wait for it again
	notes   map[string]string // warnings, by kind
	until   int64             // latest time that was read from the bucket, if used is true
	used    bool
	hidden  int64                         // creation time of a tenant whose older samples were not read, or 0
	oldest  map[string]int64              // time of each tenant's oldest sample on any member
	written map[[2]string]func() []string // sorted values by tenant and label; see valuesOnMembers

	otherCluster string       // ID of a cluster whose blocks were not read, or ""
	guessedLabel string       // a label for which wroteAs had to guess the written name, or ""
	lookups      atomic.Int64 // number of single series that wroteAs has looked up
}

// bucketRead is the outcome of the part of a tenantRead that went to the bucket.
type bucketRead struct {
	until int64 // end of the time range, inclusive
	err   error
}

// warn adds a warning to the response, unless it has one of this kind.
func (b *bucketReads) warn(kind, format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.notes == nil {
		b.notes = map[string]string{}
	}
	if b.notes[kind] == "" {
		b.notes[kind] = fmt.Sprintf(format, args...)
	}
}

// readsBucket reports whether the query may read through Store Gateways.
func (q *query) readsBucket() bool { return q.api.cfg.Gateway != nil && !q.scope.membersOnly }

// bucketSelection returns the part of a read that must go to the bucket, and whether there is one.
func (q *query) bucketSelection(ctx context.Context, t *clusterpb.Tenant, mint, maxt int64) (gateway.Selection, bool) {
	if !q.readsBucket() {
		return gateway.Selection{}, false
	}
	settings, p := q.state.Settings(), coverage.PeriodOf(mint, maxt)
	tenant := gateway.Tenant{ID: t.GetId(), Label: settings.GetTenantLabel(), ReplicaLabel: settings.GetReplicaLabel(), Cluster: q.state.Cluster().GetId()}
	tenant.AllClusters = q.api.cfg.Gateway.ReadsAllClusters()
	if q.state.IsNameReused(t) {
		if tenant.NotBefore = max(t.GetCreatedMs(), 1); p.Begin < min(tenant.NotBefore, q.api.cfg.Now().UnixMilli()-recentMs) {
			q.bucket.mu.Lock()
			q.bucket.hidden = tenant.NotBefore
			q.bucket.mu.Unlock()
		}
		p.Begin = max(p.Begin, tenant.NotBefore)
	}
	if p.Begin <= p.End {
		p.End = min(p.End, q.border(ctx, t, tenant, p)-1)
	}
	if p.Begin > p.End {
		return gateway.Selection{}, false
	}
	if other := q.api.cfg.Gateway.Blocks(ctx, tenant).OtherCluster; other != "" {
		q.bucket.mu.Lock()
		q.bucket.otherCluster = other
		q.bucket.mu.Unlock()
	}
	return gateway.Selection{
		Tenant: tenant, MinTime: p.Begin, MaxTime: p.End,
		Charge: func(n int64) error {
			if n < 0 {
				return q.account.Adjust(n)
			}
			return q.charge(n)
		},
		WroteAs: func(original, name string, ls labels.Labels) bool { return q.wroteAs(ctx, t, original, name, ls) },
	}, true
}

// maxSeriesLookups limits how many single series one query looks up on the members; see wroteAs.
const maxSeriesLookups = 1000

// wroteAs implements gateway.Selection.WroteAs with the series that the members have. If they have
// the value under neither name, it guesses the name that the tenant uses for other values. If they
// have it under both, it looks up the series itself, and warns unless they have exactly one of its
// two forms.
func (q *query) wroteAs(ctx context.Context, t *clusterpb.Tenant, original, name string, ls labels.Labels) bool {
	value := ls.Get(name)
	prefixed, plain := q.valuesOnMembers(ctx, t, name, exported.Lacking(original)), q.valuesOnMembers(ctx, t, original, nil)
	_, isPrefixed := slices.BinarySearch(prefixed, value)
	_, isPlain := slices.BinarySearch(plain, value)
	if isPrefixed != isPlain {
		return isPrefixed
	}
	if !isPrefixed {
		q.bucket.mu.Lock()
		defer q.bucket.mu.Unlock()
		q.bucket.guessedLabel = original
		return len(prefixed) > 0 && len(plain) == 0
	}
	has := func(ls labels.Labels, without string) bool {
		ms := exported.Lacking(without)
		ls.Range(func(l labels.Label) { ms = append(ms, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value)) })
		req := &peerpb.LabelsRequest{MinTime: -coverage.FarTime, MaxTime: coverage.FarTime, Name: model.MetricNameLabel, Matchers: read.EncodeMatchers(ms)}
		return slices.ContainsFunc(q.inquire(ctx, t, req), func(resp *peerpb.LabelsResponse) bool { return len(resp.GetValues()) > 0 })
	}
	if q.bucket.lookups.Add(1) <= maxSeriesLookups {
		if found := has(ls, original); found != has(labels.NewBuilder(ls).Del(name).Set(original, value).Labels(), name) {
			return found
		}
	}
	q.bucket.warn("renamed", "samples may be missing or count twice: tenant %s writes both %s=%q and %s=%q, and the bucket returns both as %[4]s", t.GetId(), original, value, name, value)
	return true
}

// valuesOnMembers returns the sorted values of a label in the members' series that match ms. The
// values are cached by name, so ms must be the same in all calls for a name.
func (q *query) valuesOnMembers(ctx context.Context, t *clusterpb.Tenant, name string, ms []*labels.Matcher) []string {
	b, key := &q.bucket, [2]string{t.GetId(), name}
	b.mu.Lock()
	if b.written == nil {
		b.written = map[[2]string]func() []string{}
	}
	if b.written[key] == nil {
		b.written[key] = sync.OnceValue(func() []string {
			var all stringSet
			req := &peerpb.LabelsRequest{MinTime: -coverage.FarTime, MaxTime: coverage.FarTime, Name: name, Matchers: read.EncodeMatchers(slices.Concat(exported.Having(name), ms))}
			for _, resp := range q.inquire(ctx, t, req) {
				all.add(resp.GetValues()...)
			}
			return all.sorted()
		})
	}
	values := b.written[key]
	b.mu.Unlock()
	return values()
}

// inquire sends a request for labels to all members that may hold samples of a tenant, and returns
// their responses. They are not part of the result, so they are not checked for completeness.
func (q *query) inquire(ctx context.Context, t *clusterpb.Tenant, req *peerpb.LabelsRequest) []*peerpb.LabelsResponse {
	req.Tenant, req.Incarnation = t.GetId(), t.GetIncarnation()
	_, nodes := q.startRead(t, -coverage.FarTime, coverage.FarTime)
	out := make([]*peerpb.LabelsResponse, len(nodes))
	var asked sync.WaitGroup
	for i, node := range nodes {
		asked.Go(func() {
			if resp, err := q.api.members.FetchLabels(ctx, node, req, q.account); err != nil {
				q.memberFailed(ctx, node, err)
			} else if q.charge(budget.StringsCost(resp.GetValues())) == nil {
				out[i] = resp
			}
		})
	}
	asked.Wait()
	return slices.DeleteFunc(out, func(resp *peerpb.LabelsResponse) bool { return resp == nil })
}

// readBucket runs a read on the gateways, and records its outcome for the completeness check.
func (q *query) readBucket(ctx context.Context, tracked *tenantRead, s gateway.Selection, ms []*peerpb.Matcher, run func(gateway.Selection) error) {
	b := &q.bucket
	b.mu.Lock()
	err := b.err
	b.mu.Unlock()
	if err == nil {
		if s.Matchers, err = budget.ParseMatchers(nil, ms, read.MatchTypes); err == nil { // no memory account, as in localSeries.read
			err = run(s)
		}
	}
	tracked.mu.Lock()
	tracked.bucket = &bucketRead{s.MaxTime, err}
	tracked.mu.Unlock()
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case err == nil && (!b.used || s.MaxTime > b.until):
		b.used, b.until = true, s.MaxTime
	case err != nil && b.err == nil && ctx.Err() == nil && !isOwnLimit(err):
		b.err = err
		q.api.log.Warn("read from Store Gateway failed, continuing query without it", "tenant", s.Tenant.ID, "err", err)
	}
}

// bucketSeries iterates over the series that a select has read from the bucket.
type bucketSeries struct {
	query     *query
	period    dedup.Period
	done      chan struct{} // closed when the field remaining is set
	remaining []*gateway.Series
	charged   int64 // bytes that stay reserved until the current series has been merged
	current   dedup.Series
}

// startBucket reads a select's series from the bucket in a goroutine, for which querier.Close waits.
func (q *query) startBucket(ctx context.Context, tracked *tenantRead, s gateway.Selection, req *peerpb.SelectRequest) *bucketSeries {
	out := &bucketSeries{query: q, period: dedup.Period{MinTime: req.MinTime, MaxTime: req.MaxTime}, done: make(chan struct{})}
	s.Limit, s.Keep = int(req.Limit), q.keepBucketChunks()
	q.running.Go(func() {
		defer close(out.done)
		q.readBucket(ctx, tracked, s, req.Matchers, func(s gateway.Selection) (err error) {
			if out.remaining, err = q.api.cfg.Gateway.Series(ctx, s, req.SkipChunks); err != nil {
				return err
			}
			at, only, err := q.api.cfg.Gateway.OnlyDownsampled(ctx, s, q.api.cfg.Now().UnixMilli())
			if only {
				q.bucket.warn("downsampled", "samples are missing: the bucket has only downsampled blocks of tenant %s for %s and possibly later, which only a Thanos Querier reads; see the Compactor's --retention.resolution-raw", s.Tenant.ID, timeText(at))
			}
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

// keepBucketChunks returns a gateway.Selection.Keep function that moves chunks to the spill file.
func (q *query) keepBucketChunks() func([]gateway.Chunk) ([]gateway.Chunk, bool) {
	store, all := dedup.ChunkStore{Account: q.account}, []dedup.Chunk(nil)
	return func(received []gateway.Chunk) ([]gateway.Chunk, bool) {
		if all = store.Pack(appendBucketChunks(all[:0], received)); len(all) == 0 || all[0].Encoding != dedup.EncPacked {
			return received, true
		}
		return []gateway.Chunk{{MinTime: all[0].MinTime, MaxTime: all[0].MaxTime, Encoding: dedup.EncPacked, Data: all[0].Data}}, false
	}
}

func appendBucketChunks(all []dedup.Chunk, more []gateway.Chunk) []dedup.Chunk {
	for _, c := range more {
		all = append(all, dedup.Chunk{MinTime: c.MinTime, MaxTime: c.MaxTime, Encoding: c.Encoding, Mapped: c.Encoding == dedup.EncPacked, Data: c.Data})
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
	if s, ok := q.bucketSelection(ctx, t, req.MinTime, req.MaxTime); ok {
		s.Limit = int(req.Limit)
		q.readBucket(ctx, tracked, s, req.Matchers, func(s gateway.Selection) (err error) {
			found, err = q.api.cfg.Gateway.Labels(ctx, s, req.Name)
			return err
		})
	}
	return found
}

// bucketCopy returns the bucket as a copy of store s, if the store is in the bucket only and this
// read has received the bucket's samples.
func (i *tenantRead) bucketCopy(st *state.State, s ring.Store) []coverage.Copy {
	if i.bucket == nil || i.bucket.err != nil || !inBucketOnly(st, s) {
		return nil
	}
	return []coverage.Copy{{Node: s, Gaps: []coverage.Gap{{Period: ring.Period{Begin: i.bucket.until + 1, End: coverage.FarTime + 1}}}}}
}

// checkBucket records in v whether the gateways failed, and which unresponsive members may have
// samples that are past the retention but not in the bucket yet. Stores that are gone or have lost
// samples do not count for these times, because they are not repaired.
func (i *tenantRead) checkBucket(v *completeness, view coverage.View, t *clusterpb.Tenant) {
	if i.bucket == nil {
		return
	}
	if err := i.bucket.err; err != nil && !v.bucketFailed {
		v.bucketFailed = true
		v.missing = append(v.missing, missingPart{note: fmt.Sprintf("samples up to %s must be read from the bucket, but %v", timeText(i.bucket.until), err)})
	}
	retention := v.state.TenantConfig(t).Retention
	if retention == 0 {
		return
	}
	expired := ring.Period{Begin: i.period.Begin, End: min(i.period.End, view.Now-retention-1)}
	for _, source := range coverage.UnexpiredSources(v.state, t, expired, view.Now, -coverage.FarTime) {
		if source.Kind == coverage.Epochs {
			i.addFaults(v, source, slices.DeleteFunc(view.Faults(source), func(p coverage.Part) bool { return p.Verdict != coverage.Unavailable }))
		}
	}
}

// warnings returns the warnings about the bucket, in a fixed order.
func (b *bucketReads) warnings() (texts []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, text := range b.notes {
		texts = append(texts, text)
	}
	slices.Sort(texts)
	return texts
}

// infos returns the info messages that state which times were read from the bucket.
func (b *bucketReads) infos() (texts []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.used {
		texts = append(texts, "samples up to "+timeText(b.until)+" were also read from the bucket, through a Store Gateway")
	}
	if b.hidden != 0 {
		texts = append(texts, "samples before "+timeText(b.hidden)+" were not read from the bucket, because a deleted tenant had the same name")
	}
	if b.guessedLabel != "" {
		texts = append(texts, "the bucket does not record whether the label "+b.guessedLabel+" was written with the prefix exported_, so older series may have the wrong label name")
	}
	if b.otherCluster != "" {
		texts = append(texts, "blocks that the cluster "+b.otherCluster+" uploaded for a tenant of this name were not read; see --store-gateway.all-clusters")
	}
	return texts
}
