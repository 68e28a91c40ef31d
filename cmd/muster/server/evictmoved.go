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

// EvictMovedConfig says when series whose slots moved to other nodes leave this node's
// memory, earlier than with the next regular block. Zero values are for production.
type EvictMovedConfig struct {
	// MinSeries is how many series of a tenant must have moved; fewer stay until the next
	// regular block. Default 5000; negative: any number.
	MinSeries int
	// Interval is the time between two checks. Default 5s.
	Interval time.Duration
	// QuietTime is how long a tenant's slots must not have moved: they move in many steps,
	// and its series are evicted once, after the last. Default 30s.
	QuietTime time.Duration
	// MaxDelay is the longest wait for moves that do not end. Default 10m.
	MaxDelay time.Duration
}

func (c EvictMovedConfig) withDefaults() EvictMovedConfig {
	c.MinSeries = cmp.Or(c.MinSeries, 5000)
	c.Interval = cmp.Or(c.Interval, 5*time.Second)
	c.QuietTime = cmp.Or(c.QuietTime, 30*time.Second)
	c.MaxDelay = cmp.Or(c.MaxDelay, 10*time.Minute)
	return c
}

// movedEvictor writes series whose slots moved away to blocks and drops them from
// memory, one tenant after the other. It compares the control state and the revision
// that this node has announced with what it saw last, and looks at a tenant's series
// only if slots of that tenant have moved since.
//
// After a start it checks every tenant once, because nothing on disk says which series
// had been evicted.
type movedEvictor struct {
	cfg       EvictMovedConfig
	store     [16]byte
	state     func() *state.State
	announced func() uint64
	replayed  func() bool
	data      *tsdb.DB
	log       *slog.Logger

	// Used by Run's goroutine alone.
	seenState    *state.State
	seenRevision uint64 // announced at the last check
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

// Run checks at each interval until ctx ends.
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

// observe notes which tenants' slots have moved away from this store.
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
		return // the tenant has gone to another ring since
	}
	_, err := e.data.EvictMoved(ctx, key, e.cfg.MinSeries, r.Contains(key.Tenant))
	switch {
	case err == nil:
		e.moves.evicted(key)
	case ctx.Err() == nil && !errors.Is(err, tsdb.ErrUnknownTenant):
		e.moves.failed(key, now)
		e.log.Warn("series that moved to other nodes stay in memory until the next try or the next regular block",
			"tenant", key.Tenant, "err", err, "next_try", e.moves.tenants[key].retryAt)
	}
}

// movePosition says up to which move of a ring's slots something has been seen. It
// changes with every move.
type movePosition struct{ ring, news uint64 }

// moveTracker knows for each tenant up to which move its series were evicted, and when
// its slots have stopped moving.
type moveTracker struct {
	quietTime, maxDelay time.Duration
	tenants             map[tsdb.Key]*tenantMoves
}

type tenantMoves struct {
	evicted, seen movePosition
	first         time.Time // when the first move after the last eviction was seen
	latest        time.Time
	retryAt       time.Time // after a failure
}

// evictRetryDelay follows a failed eviction: most often the disk is full.
const evictRetryDelay = time.Minute

// moved notes the newest move of a tenant's slots.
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

// due lists the tenants whose moved series are to be evicted now.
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

// keepOnly forgets all tenants but these.
func (t *moveTracker) keepOnly(keys map[tsdb.Key]bool) {
	maps.DeleteFunc(t.tenants, func(key tsdb.Key, _ *tenantMoves) bool { return !keys[key] })
}
