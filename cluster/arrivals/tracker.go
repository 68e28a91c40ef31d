package arrivals

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/model"

	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// A round lasts roundLength. The other constants count rounds.
const (
	roundLength  = 2 * time.Second
	marginRounds = 5
	saveRounds   = 30
)

// Config configures a Tracker.
type Config struct {
	// Members exchanges the records with the other members. It may be nil.
	Members *fanout.Group
	State   func() *state.State
	// Now returns the cluster time.
	Now func() time.Time
	// Leaderless reports whether this node knows no leader. It may be nil.
	Leaderless func() bool
	// File keeps the records across a restart of all nodes.
	File   string
	Timing timing.Timing
	Log    *slog.Logger
}

// A Tracker holds the records of all tenants.
type Tracker struct {
	cfg           Config
	round, margin time.Duration
	// ask sends a message to a few members, and returns their responses.
	ask func(context.Context, message) []message
	// confirmed is the last model.Time at which this node had a leader and compared all records with a member.
	confirmed atomic.Int64

	writesMu sync.Mutex
	writes   map[string]writes

	mu      sync.Mutex
	records map[string]Record
	changed map[string]time.Time // by the local clock
}

// New returns a Tracker. The caller must call Run.
func New(cfg Config) *Tracker {
	round := cfg.Timing.Interval(roundLength)
	t := &Tracker{
		cfg:     cfg,
		round:   round,
		margin:  marginRounds * round,
		ask:     func(context.Context, message) []message { return nil },
		writes:  map[string]writes{},
		records: map[string]Record{},
		changed: map[string]time.Time{},
	}
	if cfg.Members != nil {
		t.ask = t.serve(cfg.Members)
	}
	return t
}

// Stored records a sender's request by the timestamp of its newest sample.
func (t *Tracker) Stored(tenant string, newest int64) {
	at := model.Time(newest)
	t.writesMu.Lock()
	defer t.writesMu.Unlock()
	w := t.writes[tenant]
	w.stored = true
	w.newest = max(w.newest, at)
	w.slowest = min(cmp.Or(w.slowest, at), at)
	t.writes[tenant] = w
}

// Deferred records a request that its sender must retry.
func (t *Tracker) Deferred(tenant string) {
	t.writesMu.Lock()
	defer t.writesMu.Unlock()
	w := t.writes[tenant]
	w.deferred = true
	t.writes[tenant] = w
}

// Unwritten records a failed write of rule results.
func (t *Tracker) Unwritten(tenant string) {
	t.writesMu.Lock()
	defer t.writesMu.Unlock()
	w := t.writes[tenant]
	w.unwritten = true
	t.writes[tenant] = w
}

// Run keeps the records current until ctx is done.
func (t *Tracker) Run(ctx context.Context) error {
	var saved map[string]Record
	if err := durable.ReadJSON(t.cfg.File, &saved); err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.cfg.Log.Warn("failed to read the tenants' last writes, continuing without them", "err", err)
	}
	t.merge(saved)
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { timing.Every(ctx, saveRounds*t.round, func() { saved = t.save(saved) }) })
	t.exchange(ctx, true) // otherwise this node would take its own downtime for a gap
	rounds := 0
	timing.Every(ctx, t.round, func() {
		rounds++
		all := rounds%fullExchangeRounds == 0 || rounds <= marginRounds
		t.addWrites()
		running.Go(func() { t.exchange(ctx, all) })
	})
	return nil
}

// save writes the records if they differ from the file's, and returns the file's new content.
func (t *Tracker) save(saved map[string]Record) map[string]Record {
	records := t.export(true)
	if maps.Equal(records, saved) {
		return saved
	}
	if err := durable.WriteJSON(t.cfg.File, records); err != nil {
		t.cfg.Log.Warn("failed to save the tenants' last writes", "err", err)
		return saved
	}
	return records
}

func (t *Tracker) now() model.Time { return model.Time(t.cfg.Now().UnixMilli()) }

func (t *Tracker) addWrites() {
	t.writesMu.Lock()
	recent := t.writes
	t.writes = map[string]writes{}
	t.writesMu.Unlock()
	st, now := t.cfg.State(), t.now()
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.records, func(_ string, r Record) bool { return t.isExpired(r, now) })
	maps.DeleteFunc(t.changed, func(_ string, at time.Time) bool { return time.Since(at) > t.margin })
	for id, w := range recent {
		if tenant := st.Tenant(id); tenant != nil {
			t.update(id, tenant.GetIncarnation(), func(r *Record) { r.add(w, now, t.margin) })
		}
	}
}

// isExpired is also true for a record from the future, which a wrong clock has left.
func (t *Tracker) isExpired(r Record, now model.Time) bool {
	age := now.Sub(max(r.lastWrite(t.margin), r.Unwritten.Until.Add(-t.margin)))
	return age > stoppedFor || age < -time.Minute
}

// update changes a record. The caller holds mu.
func (t *Tracker) update(tenant string, incarnation uint64, change func(*Record)) {
	r := t.records[tenant]
	if r.Incarnation != incarnation {
		r = Record{Incarnation: incarnation}
	}
	change(&r)
	if r != t.records[tenant] {
		t.records[tenant] = r
		t.changed[tenant] = time.Now()
	}
}

// Status describes the arrival of a tenant's samples.
type Status struct {
	Delays
	// Steady is true if the tenant writes steadily, or has done so within a day.
	Steady bool
	// UsualLag is the age that the tenant's newest sample usually reaches.
	UsualLag time.Duration
	// Newest is the timestamp of the tenant's newest sample.
	Newest model.Time
}

// Of returns the status of a tenant.
func (t *Tracker) Of(tenant string, incarnation uint64) Status {
	t.mu.Lock()
	r := t.records[tenant]
	t.mu.Unlock()
	if r.Incarnation != incarnation {
		return Status{}
	}
	r.Gap = r.currentGap(t.now(), t.margin)
	return Status{Delays: r.Delays, Steady: r.isSteady(), UsualLag: r.usualLag(), Newest: r.Newest}
}

// Stopped returns the time of the last write of each active tenant that wrote around the clock, and has stopped within a
// day. A node that is cut off, or has just returned, may only be missing the other nodes' writes, and reports no new stop.
func (t *Tracker) Stopped() map[string]time.Time {
	if t.isLeaderless() {
		return nil
	}
	st := t.cfg.State()
	knownUntil := min(t.now(), model.Time(t.confirmed.Load()).Add(fullExchangeRounds*roundLength))
	stopped := map[string]time.Time{}
	for id, r := range t.export(true) {
		tenant := st.Tenant(id)
		active := tenant.GetIncarnation() == r.Incarnation && tenant.GetState() != clusterpb.TenantState_TENANT_SUSPENDED
		if active && r.isStopped(knownUntil, t.margin) {
			stopped[id] = r.lastWrite(t.margin).Time()
		}
	}
	return stopped
}

var stoppedDesc = prometheus.NewDesc("muster_tenant_stopped",
	"1 for an active tenant that wrote steadily for about a day, from five minutes until a day after its last write.", []string{"tenant"}, nil)

// Describe implements prometheus.Collector.
func (*Tracker) Describe(out chan<- *prometheus.Desc) { out <- stoppedDesc }

// Collect implements prometheus.Collector.
func (t *Tracker) Collect(out chan<- prometheus.Metric) {
	for tenant := range t.Stopped() {
		out <- prometheus.MustNewConstMetric(stoppedDesc, prometheus.GaugeValue, 1, tenant)
	}
}
