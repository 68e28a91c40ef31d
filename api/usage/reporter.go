package usage

import (
	"context"
	"slices"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/metricuse"
	"github.com/muster-metrics/muster/api/querylimit"
	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// Writes provides statistics on the tenants' writes through this node.
type Writes interface {
	// Written calls f for each tenant that has written in the last hour.
	Written(f func(tenant string, w Written))
	// WrittenBy returns the write statistics of one tenant.
	WrittenBy(tenant string) Written
	// WrittenByMinute returns a tenant's sample counts for the complete minutes of the last hour
	// that this node recorded, and the end time of the last minute.
	WrittenByMinute(tenant string) (end time.Time, acknowledged, refused []uint64)
}

// Written holds the statistics on one tenant's writes through this node.
type Written struct {
	// SamplesPerSecond is the rate of acknowledged samples.
	SamplesPerSecond float64
	// Refused counts the samples that were permanently refused in the last hour, by reason.
	Refused map[string]uint64
	// RefusedRequests counts the requests that were refused entirely with a 4xx status in the last
	// hour, by reason. Dropped counts the samples that relabel rules dropped.
	RefusedRequests map[string]uint64
	Dropped         uint64
	// OfferedSamples and NewSeries are the rates that are checked against the tenant's limits. Each
	// is 0 if the corresponding limit is not set.
	OfferedSamples, NewSeries float64
}

// Config configures a Reporter. All fields but Now and MetricUses are required.
type Config struct {
	// Self is this node's name.
	Self  string
	State func() *state.State
	// Health returns this node's view of the health of all members.
	Health  func() []*clusterpb.Health
	Members *fanout.Group
	Store   *tsdb.DB
	Writes  Writes

	MetricUses *metricuse.Tracker
	// BucketBytes returns the size of a tenant's blocks in the bucket, or nil if this node does not
	// count them.
	BucketBytes func(tenant string) *int64
	// Now returns the current time. Default time.Now.
	Now func() time.Time
}

// Reporter serves reports on the tenants' usage of the cluster. Run records the usage history.
type Reporter struct {
	cfg     Config
	table   tableCache
	history seriesHistory
	// operatorCache holds recent cardinality statistics for operators' requests, and tenantCache
	// for tenants' requests.
	operatorCache, tenantCache cardinalityCache
	// operators and tenants limit how many cardinality reports are merged concurrently
	// for each kind of caller.
	operators, tenants *querylimit.Gate

	list   fanout.Call[listQuery, listAnswer]
	tenant fanout.Call[tenantQuery, tenantAnswer]
	// ownTenant serves tenants' requests, whose delays must not affect operators' requests.
	ownTenant fanout.Call[tenantQuery, tenantAnswer]
	// cardinality and ownCardinality send cardinality requests to all members, for
	// operators and for tenants respectively.
	cardinality, ownCardinality fanout.Call[cardinalityQuery, *cardinality]
	metrics, ownMetrics         fanout.Call[metricsQuery, metricsAnswer]
	retention                   fanout.Call[retentionQuery, []admin.EntrySizes]
	fullest                     fanout.Call[perMetricQuery, map[string]float64]
}

// New returns a Reporter and registers the handlers through which other members request this node's
// usage statistics.
func New(cfg Config) *Reporter {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	r := &Reporter{
		cfg: cfg, table: tableCache{turn: make(chan struct{}, 1)},
		operatorCache: cardinalityCache{turn: make(chan struct{}, 1)}, tenantCache: cardinalityCache{turn: make(chan struct{}, 1)},
		operators: newMergeGate(), tenants: newMergeGate(),
	}
	r.list = fanout.Handle(cfg.Members, "usage", r.localList).Within(listTimeout)
	r.tenant = fanout.Handle(cfg.Members, "tenant usage", r.localTenant).Within(listTimeout)
	r.ownTenant = r.tenant.Apart()
	r.cardinality = fanout.Handle(cfg.Members, "cardinality", r.localCardinality).Within(cardinalityTimeout)
	r.ownCardinality = r.cardinality.Apart()
	r.metrics = fanout.Handle(cfg.Members, "metrics", r.localMetrics).Within(cardinalityTimeout)
	r.ownMetrics = r.metrics.Apart()
	r.retention = fanout.Handle(cfg.Members, "retention sizes", r.localRetentionSizes).Within(cardinalityTimeout)
	r.fullest = fanout.Handle(cfg.Members, "fullest metrics", r.localFullestMetrics).Within(listTimeout)
	return r
}

// listTimeout is how long a member may take to measure all of its tenants.
const listTimeout = 10 * time.Second

// moment returns a snapshot of which members are live and ready, from which each member
// determines the slots whose series it counts.
func (r *Reporter) moment(live []string) moment {
	m := moment{Live: live, At: r.cfg.Now().UnixMilli()}
	for _, h := range r.cfg.Health() {
		if !h.GetReport().GetReady() {
			m.Unready = append(m.Unready, h.GetReport().GetNode())
		}
	}
	slices.Sort(m.Unready)
	return m
}

// samePart reports whether two snapshots of member health list the same live and unready members. If
// so, and no slot has moved, each member is responsible for counting the same series in both.
func (m moment) samePart(o moment) bool {
	return slices.Equal(m.Live, o.Live) && slices.Equal(m.Unready, o.Unready)
}

// tenantUsage is a tenant's usage on one node, or summed over several nodes.
type tenantUsage struct {
	Tenant            string
	Series, NewSeries int64
	SamplesPerSecond  float64
	Refused           map[string]uint64 `json:",omitempty"`
	RefusedRequests   map[string]uint64 `json:",omitempty"`
	Dropped           uint64            `json:",omitempty"`
	// OfferedSamples and NewSeriesPerSecond are the per-second rates that are checked against the
	// tenant's limits on samples and new series.
	OfferedSamples, NewSeriesPerSecond float64
	Memory, Disk                       int64
	Bucket                             *int64 `json:",omitempty"` // bytes in the bucket; nil if not counted
	// Metrics holds the series of the metrics that are closest to their limit in series_per_metric.
	Metrics map[string]float64 `json:",omitempty"`
	// Limit is the highest fraction that the tenant uses of any of its limits. On a single node it
	// is meaningful only for ranking tenants.
	Limit float64
}

// add adds every statistic of o to this usage, except Metrics and the Limit fraction.
func (u *tenantUsage) add(o tenantUsage) {
	u.Series += o.Series
	u.NewSeries += o.NewSeries
	u.SamplesPerSecond += o.SamplesPerSecond
	u.OfferedSamples += o.OfferedSamples
	u.NewSeriesPerSecond += o.NewSeriesPerSecond
	u.Memory += o.Memory
	u.Disk += o.Disk
	if o.Bucket != nil {
		sum := *o.Bucket + u.bucket()
		u.Bucket = &sum
	}
	u.Dropped += o.Dropped
	u.Refused, u.RefusedRequests = addCounts(u.Refused, o.Refused), addCounts(u.RefusedRequests, o.RefusedRequests)
}

// addCounts adds counts to a sum, which may be nil, and returns the sum.
func addCounts[N uint64 | float64](sum, counts map[string]N) map[string]N {
	for key, n := range counts {
		if sum == nil {
			sum = map[string]N{}
		}
		sum[key] += n
	}
	return sum
}

// addNode adds another node's usage for the same tenants. Two nodes may briefly both count the
// bucket, so it keeps the larger bucket size instead of the sum.
func (u *tenantUsage) addNode(o tenantUsage) {
	bucket := u.Bucket
	if bucket == nil || o.Bucket != nil && *o.Bucket > *bucket {
		bucket = o.Bucket
	}
	u.add(o)
	u.Bucket = bucket
	u.Metrics = addCounts(u.Metrics, o.Metrics)
}

// empty reports whether the node has no usage at all for the tenant.
func (u *tenantUsage) empty() bool {
	return u.Series == 0 && u.Memory == 0 && u.Disk == 0 && u.bucket() == 0 && len(u.Refused)+len(u.RefusedRequests) == 0 && u.Dropped == 0 &&
		u.SamplesPerSecond == 0 && u.OfferedSamples == 0 && u.NewSeriesPerSecond == 0
}

func (u *tenantUsage) bucket() int64 {
	if u.Bucket == nil {
		return 0
	}
	return *u.Bucket
}

func (u *tenantUsage) refused() (n uint64) {
	for _, of := range u.Refused {
		n += of
	}
	return n
}

// tableCache caches the usage of all tenants on this node.
type tableCache struct {
	turn  chan struct{} // semaphore that guards the other fields of the cache
	rows  []tenantUsage // sorted by tenant; never modified after it is stored
	by    moment
	at    time.Time
	until time.Time
}

const (
	tableAge = time.Second
	// tableAgeFactor is how long the usage of all tenants is cached, as a multiple of the time it
	// took to compute, so that many open consoles add little load.
	tableAgeFactor = 20
)

// rows returns the usage of each tenant on this node, sorted by tenant.
func (r *Reporter) rows(ctx context.Context, m moment) ([]tenantUsage, error) {
	c := &r.table
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if now := r.cfg.Now(); m.samePart(c.by) && !now.Before(c.at) && now.Before(c.until) {
		return c.rows, nil
	}
	began, now := time.Now(), r.cfg.Now()
	rows, err := r.measure(ctx, m)
	if err != nil {
		return nil, err
	}
	c.rows, c.by, c.at, c.until = rows, m, now, now.Add(max(tableAge, tableAgeFactor*time.Since(began)))
	return rows, nil
}

func (r *Reporter) measure(ctx context.Context, m moment) (rows []tenantUsage, err error) {
	written := map[string]Written{}
	r.cfg.Writes.Written(func(tenant string, w Written) { written[tenant] = w })
	st := r.cfg.State()
	p := newParts(st, r.cfg.Self, m)
	var throttle pace.Throttle
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		throttle.Wait()
		var u tenantUsage
		if u, err = r.measureTenant(ctx, t, p, written[t.GetId()]); err == nil {
			u.Limit = fullest(limitsOf(st, t, &u))
			rows = append(rows, u)
		}
		return err == nil
	})
	return rows, err
}

func (r *Reporter) measureTenant(ctx context.Context, t *clusterpb.Tenant, p *parts, w Written) (tenantUsage, error) {
	part := p.of(t)
	metrics, err := r.measureMetrics(ctx, t, part, p.state.TenantConfig(t).Limits.SeriesPerMetric)
	if err != nil {
		return tenantUsage{}, err
	}
	stored, err := r.cfg.Store.Usage().Tenant(ctx, keyOf(t), part)
	return tenantUsage{
		Tenant: t.GetId(), Series: stored.Series, NewSeries: stored.NewSeries, Metrics: metrics,
		SamplesPerSecond: w.SamplesPerSecond, Refused: w.Refused, OfferedSamples: w.OfferedSamples, NewSeriesPerSecond: w.NewSeries,
		RefusedRequests: w.RefusedRequests, Dropped: w.Dropped,
		Memory: stored.MemoryBytes, Disk: stored.DiskBytes, Bucket: r.cfg.BucketBytes(t.GetId()),
	}, err
}

func keyOf(t *clusterpb.Tenant) tsdb.Key {
	return tsdb.Key{Tenant: t.GetId(), Incarnation: t.GetIncarnation()}
}
