package server

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// EvictMovedConfig controls when series whose slots have moved to other nodes are evicted from
// memory ahead of the next head compaction. Production uses the zero values.
type EvictMovedConfig struct {
	// MinSeries is the minimum number of a tenant's series that must have moved. Fewer series stay
	// until the next head compaction. The default is 5000; a negative value means no minimum.
	MinSeries int
	// Interval is the time between two checks. Default 5s.
	Interval time.Duration
	// QuietTime is how long a tenant's slots must not have moved before an eviction. Slots move in
	// many steps, and the series are evicted once, after the last step. Default 30s.
	QuietTime time.Duration
	// MaxDelay is the longest that an eviction is postponed while slots keep moving. Default 10m.
	MaxDelay time.Duration
}

func (c EvictMovedConfig) withDefaults() EvictMovedConfig {
	c.MinSeries = cmp.Or(c.MinSeries, 5000)
	c.Interval = cmp.Or(c.Interval, 5*time.Second)
	c.QuietTime = cmp.Or(c.QuietTime, 30*time.Second)
	c.MaxDelay = cmp.Or(c.MaxDelay, 10*time.Minute)
	return c
}

// movedEvictor writes series whose slots have moved away to blocks and drops them from memory, one
// tenant at a time. It watches the control state and the revision that this node has announced, and
// scans a tenant's series only if that tenant's slots have moved since the last eviction.
//
// After a restart it checks every tenant once, because evictions are not recorded on disk.
type movedEvictor struct {
	cfg       EvictMovedConfig
	store     [16]byte
	state     func() *state.State
	announced func() uint64
	replayed  func() bool
	data      *tsdb.DB
	log       *slog.Logger

	// The remaining fields are used only by the goroutine that calls Run.
	seenState    *state.State
	seenRevision uint64 // announced revision at the last check
	passed       *state.MovedAway
	self         ring.Store
	moves        moveTracker
}

func (n *Node) newMovedEvictor() *movedEvictor {
	cfg := n.cfg.EvictMoved.withDefaults()
	cfg.Interval = n.cfg.Timing.Interval(cfg.Interval)
	return &movedEvictor{
		cfg: cfg, store: n.DataDir.StoreID, state: n.Cluster.State, announced: n.ingest.Announced, replayed: n.Ready.replayed.Load,
		data: n.TSDB, log: n.component("evictmoved"),
		moves: moveTracker{quietTime: cfg.QuietTime, maxDelay: cfg.MaxDelay, tenants: map[tsdb.Key]*tenantMoves{}},
	}
}

// Run checks for moved series at every interval until ctx is canceled.
func (e *movedEvictor) Run(ctx context.Context) error {
	tick := time.NewTicker(e.cfg.Interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			e.check(ctx, time.Now())
		}
	}
}

func (e *movedEvictor) check(ctx context.Context, now time.Time) {
	if !e.replayed() {
		return
	}
	st, announced := e.state(), e.announced()
	if st != e.seenState || announced != e.seenRevision {
		e.seenState, e.seenRevision = st, announced
		e.observe(st, announced, now)
	}
	for _, key := range e.moves.due(now) {
		if ctx.Err() != nil {
			return
		}
		e.evict(ctx, key, now)
	}
}

// observe records which tenants have slots that moved away from this store.
func (e *movedEvictor) observe(st *state.State, announced uint64, now time.Time) {
	own := ring.Store(st.StoreByID(e.store[:]).GetNumber())
	if own != e.self {
		e.self, e.passed = own, nil
		e.moves.keepOnly(nil)
	}
	m := st.Holder(own)
	if own == 0 || m == nil || m.GetState() == clusterpb.MemberState_REMOVING {
		e.moves.keepOnly(nil) // a node that is being removed writes all its series to blocks anyway
		return
	}
	e.passed = st.MovedAwayFrom(own, announced, e.passed)
	keys := map[tsdb.Key]bool{}
	for _, key := range e.data.Keys() {
		keys[key] = true
		t := st.Tenant(key.Tenant)
		if t.GetIncarnation() != key.Incarnation {
			continue
		}
		if r, ok := e.passed.Of(t); ok {
			e.moves.moved(key, movePosition{r.Ring, r.Generation}, now)
		}
	}
	e.moves.keepOnly(keys)
}

// evict drops a tenant's moved series from memory.
func (e *movedEvictor) evict(ctx context.Context, key tsdb.Key, now time.Time) {
	t := e.seenState.Tenant(key.Tenant)
	if t.GetIncarnation() != key.Incarnation {
		return
	}
	r, ok := e.passed.Of(t)
	if !ok {
		return // the tenant has moved to another ring in the meantime
	}
	_, err := e.data.EvictMoved(ctx, key, e.cfg.MinSeries, r.Contains(key.Tenant))
	switch {
	case err == nil:
		e.moves.evicted(key)
	case ctx.Err() == nil && !errors.Is(err, tsdb.ErrUnknownTenant):
		e.moves.failed(key, now)
		e.log.Warn("failed to evict moved series, they stay in memory until the retry or the next head compaction",
			"tenant", key.Tenant, "err", err, "next_try", e.moves.tenants[key].retryAt)
	}
}

// movePosition identifies a slot move by its ring and generation. It changes with every move.
type movePosition struct{ ring, news uint64 }

// moveTracker records, per tenant, the last slot move whose series were evicted and when slots last
// moved.
type moveTracker struct {
	quietTime, maxDelay time.Duration
	tenants             map[tsdb.Key]*tenantMoves
}

type tenantMoves struct {
	evicted, seen movePosition
	first         time.Time // when the first move after the last eviction was seen
	latest        time.Time
	retryAt       time.Time // earliest next attempt after a failed eviction
}

// evictRetryDelay is the pause after a failed eviction. The usual cause of a failure is a full
// disk.
const evictRetryDelay = time.Minute

// moved records the latest move of a tenant's slots.
func (t *moveTracker) moved(key tsdb.Key, p movePosition, now time.Time) {
	m := t.tenants[key]
	if m == nil {
		m = &tenantMoves{}
		t.tenants[key] = m
	}
	if m.seen == p {
		return
	}
	if m.seen == m.evicted {
		m.first = now
	}
	m.seen, m.latest = p, now
}

// due returns the tenants whose moved series should be evicted now.
func (t *moveTracker) due(now time.Time) (keys []tsdb.Key) {
	for key, m := range t.tenants {
		if m.seen == m.evicted || now.Before(m.retryAt) {
			continue
		}
		if now.Sub(m.latest) >= t.quietTime || now.Sub(m.first) >= t.maxDelay {
			keys = append(keys, key)
		}
	}
	return keys
}

func (t *moveTracker) evicted(key tsdb.Key) { t.tenants[key].evicted = t.tenants[key].seen }

func (t *moveTracker) failed(key tsdb.Key, now time.Time) {
	t.tenants[key].retryAt = now.Add(evictRetryDelay)
}

// keepOnly forgets all tenants that are not in keys.
func (t *moveTracker) keepOnly(keys map[tsdb.Key]bool) {
	maps.DeleteFunc(t.tenants, func(key tsdb.Key, _ *tenantMoves) bool { return !keys[key] })
}
