package usage

import (
	"context"
	"slices"
	"time"

	"github.com/muster-metrics/muster/api/budget"
	"github.com/muster-metrics/muster/api/members"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// Writes says what tenants write through this node.
type Writes interface {
	// Written calls f with each tenant that has written in the last hour.
	Written(f func(tenant string, w Written))
	// WrittenBy is Written for one tenant.
	WrittenBy(tenant string) Written
	// WrittenByMinute returns the whole minutes of the last hour that this node knows, and when
	// the last of them ended.
	WrittenByMinute(tenant string) (end time.Time, acknowledged, refused []uint64)
}

// Written is what a tenant writes through this node.
type Written struct {
	// SamplesPerSecond is the rate of acknowledged samples.
	SamplesPerSecond float64
	// Refused counts the samples that were refused for good in the last hour, by reason.
	Refused map[string]uint64
	// RefusedRequests counts the requests that got a status 4xx as a whole in the last hour, by reason, and Dropped
	// the samples that relabel rules dropped.
	RefusedRequests map[string]uint64
	Dropped         uint64
	// OfferedSamples and NewSeries are the rates that the tenant's limits are compared with; 0
	// without such a limit.
	OfferedSamples, NewSeries float64
}

// Config configures a Reporter. All fields but Now are required.
type Config struct {
	// Self is this node's name.
	Self  string
	State func() *state.State
	// Health is what this node knows of the members.
	Health  func() []*clusterpb.Health
	Members *members.Group
	Store   *tsdb.DB
	Writes  Writes
	// BucketBytes returns the size of a tenant's blocks in the bucket; nil if this node does not
	// count them.
	BucketBytes func(tenant string) *int64
	// Now is the clock. Default time.Now.
	Now func() time.Time
}

// Reporter answers questions about the use of the cluster. Run records the history.
type Reporter struct {
	cfg     Config
	table   tableCache
	history seriesHistory
	// walks are those for operators, and ownWalks those for tenants.
	walks, ownWalks cardinalityCache
	// operators and tenants bound how many cardinalities are merged at once.
	operators, tenants *budget.Gate

	list   members.Question[listQuery, listAnswer]
	tenant members.Question[tenantQuery, tenantAnswer]
	// cardinality is for operators, and ownCardinality for tenants.
	cardinality, ownCardinality members.Question[cardinalityQuery, *cardinality]
}

// New makes a Reporter and adds its questions to the members' group.
func New(cfg Config) *Reporter {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	r := &Reporter{
		cfg: cfg, table: tableCache{turn: make(chan struct{}, 1)},
		walks: cardinalityCache{turn: make(chan struct{}, 1)}, ownWalks: cardinalityCache{turn: make(chan struct{}, 1)},
		operators: newMergeGate(), tenants: newMergeGate(),
	}
	r.list = members.Handle(cfg.Members, "usage", r.listHere).Within(listTimeout)
	r.tenant = members.Handle(cfg.Members, "tenant usage", r.tenantHere).Within(listTimeout)
	r.cardinality = members.Handle(cfg.Members, "cardinality", r.cardinalityHere).Within(cardinalityTimeout)
	r.ownCardinality = r.cardinality.Apart()
	return r
}

// listTimeout is how long a member may take to look at all of its tenants.
const listTimeout = 10 * time.Second

// moment is now, with the names of the members that count series.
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

// samePart says whether each member counts the same series at both moments, as long as no slot has
// moved.
func (m moment) samePart(o moment) bool {
	return slices.Equal(m.Live, o.Live) && slices.Equal(m.Unready, o.Unready)
}

// use is what a tenant uses of one node, or of several together.
type use struct {
	Tenant            string
	Series, NewSeries int64
	SamplesPerSecond  float64
	Refused           map[string]uint64 `json:",omitempty"`
	RefusedRequests   map[string]uint64 `json:",omitempty"`
	Dropped           uint64            `json:",omitempty"`
	// OfferedSamples and NewSeriesPerSecond are those of Written.
	OfferedSamples, NewSeriesPerSecond float64
	Memory, Disk                       int64
	Bucket                             *int64 `json:",omitempty"` // nil: not counted
	// Limit is how much of one of its limits the tenant uses, of the limit that is nearest. On
	// one node it is only good for comparing tenants.
	Limit float64
}

// add adds another use, except Limit.
func (u *use) add(o use) {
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
func addCounts(sum, counts map[string]uint64) map[string]uint64 {
	for reason, n := range counts {
		if sum == nil {
			sum = map[string]uint64{}
		}
		sum[reason] += n
	}
	return sum
}

// addNode adds what another node says of the same tenants. For a moment two nodes may count the
// bucket.
func (u *use) addNode(o use) {
	bucket := u.Bucket
	if bucket == nil || o.Bucket != nil && *o.Bucket > *bucket {
		bucket = o.Bucket
	}
	u.add(o)
	u.Bucket = bucket
}

// empty says whether the node knows nothing of the tenant.
func (u *use) empty() bool {
	return u.Series == 0 && u.Memory == 0 && u.Disk == 0 && u.bucket() == 0 && len(u.Refused)+len(u.RefusedRequests) == 0 && u.Dropped == 0 &&
		u.SamplesPerSecond == 0 && u.OfferedSamples == 0 && u.NewSeriesPerSecond == 0
}

func (u *use) bucket() int64 {
	if u.Bucket == nil {
		return 0
	}
	return *u.Bucket
}

func (u *use) refused() (n uint64) {
	for _, of := range u.Refused {
		n += of
	}
	return n
}

// tableCache keeps the use of all tenants on this node for a while.
type tableCache struct {
	turn  chan struct{} // held by the one who uses the fields below
	rows  []use         // by tenant; never changed
	by    moment
	at    time.Time
	until time.Time
}

const (
	tableAge = time.Second
	// tableRest is how many times as long as its computation a table is used, so that many
	// consoles cost little.
	tableRest = 20
)

// rows returns the use of each tenant on this node, by tenant.
func (r *Reporter) rows(ctx context.Context, m moment) ([]use, error) {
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
	c.rows, c.by, c.at, c.until = rows, m, now, now.Add(max(tableAge, tableRest*time.Since(began)))
	return rows, nil
}

func (r *Reporter) measure(ctx context.Context, m moment) (rows []use, err error) {
	written := map[string]Written{}
	r.cfg.Writes.Written(func(tenant string, w Written) { written[tenant] = w })
	st := r.cfg.State()
	p := newParts(st, r.cfg.Self, m)
	var throttle pace.Throttle
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		throttle.Wait()
		var u use
		if u, err = r.measureTenant(ctx, t, p, written[t.GetId()]); err == nil {
			u.Limit = fullest(limitsOf(st, t, &u))
			rows = append(rows, u)
		}
		return err == nil
	})
	return rows, err
}

func (r *Reporter) measureTenant(ctx context.Context, t *clusterpb.Tenant, p *parts, w Written) (use, error) {
	stored, err := r.cfg.Store.Usage().Tenant(ctx, keyOf(t), p.of(t))
	return use{
		Tenant: t.GetId(), Series: stored.Series, NewSeries: stored.NewSeries,
		SamplesPerSecond: w.SamplesPerSecond, Refused: w.Refused, OfferedSamples: w.OfferedSamples, NewSeriesPerSecond: w.NewSeries,
		RefusedRequests: w.RefusedRequests, Dropped: w.Dropped,
		Memory: stored.MemoryBytes, Disk: stored.DiskBytes, Bucket: r.cfg.BucketBytes(t.GetId()),
	}, err
}

func keyOf(t *clusterpb.Tenant) tsdb.Key {
	return tsdb.Key{Tenant: t.GetId(), Incarnation: t.GetIncarnation()}
}
