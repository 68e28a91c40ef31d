package evictmoved

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// Schedule controls when series whose slots have moved to other nodes are evicted from
// memory ahead of the next head compaction. Production uses the zero values.
type Schedule struct {
	// MinSeries is the minimum number of a tenant's series that must have moved to other nodes for
	// an eviction to run. Fewer series stay in memory until the next head compaction. The default
	// is 2000; a negative value means no minimum.
	MinSeries int
	// Interval is the time between two checks for slots that have moved away. Default 5s.
	Interval time.Duration
	// QuietTime is how long a tenant's slots must not have moved before an eviction. Slots move in
	// many steps, and the series are evicted once, after the last step. Default 30s.
	QuietTime time.Duration
	// MaxDelay is the longest that an eviction is postponed while slots keep moving or copying runs.
	// Default 10m.
	MaxDelay time.Duration
}

func (c Schedule) withDefaults() Schedule {
	c.MinSeries = cmp.Or(c.MinSeries, 2000)
	c.Interval = cmp.Or(c.Interval, 5*time.Second)
	c.QuietTime = cmp.Or(c.QuietTime, 30*time.Second)
	c.MaxDelay = cmp.Or(c.MaxDelay, 10*time.Minute)
	return c
}

// Storage is the part of tsdb.DB that an Evictor uses.
type Storage interface {
	Keys() []tsdb.Key
	EvictMoved(ctx context.Context, key tsdb.Key, minSeries int, moved func(hash uint64) bool) (tsdb.Evicted, error)
}

// Config holds the settings and dependencies of an Evictor.
type Config struct {
	Schedule
	Store [16]byte // ID of this node's store
	State func() *state.State
	// Announced returns the control state revision that this node reports in its heartbeats. No
	// write that uses the slot assignment of an older revision is still in flight on this node.
	Announced func() uint64
	// Replayed reports whether the tenants' WALs have been replayed.
	Replayed func() bool
	// Health returns this node's view of the health of all members.
	Health func() []*clusterpb.Health
	Data   Storage
	Timing timing.Timing
	Log    *slog.Logger
}

// Evictor writes series whose slots have moved away to blocks and drops them from memory, one
// tenant at a time. It watches the control state and the revision that this node's writes have
// caught up to, and scans a tenant's series only if that tenant's slots have moved since the last
// eviction.
//
// After a restart it checks every tenant once, because evictions are not recorded on disk.
type Evictor struct {
	cfg Config

	// The remaining fields are used only by the goroutine that calls Run.
	seenState    *state.State
	seenRevision uint64 // result of Config.Announced at the last check
	movedAway    *state.MovedAway
	self         ring.Store
	moves        moveTracker
}

// New returns an Evictor, which does nothing until Run is called.
func New(cfg Config) *Evictor {
	cfg.Schedule = cfg.withDefaults()
	cfg.Interval = cfg.Timing.Interval(cfg.Interval)
	return &Evictor{cfg: cfg, moves: moveTracker{quietTime: cfg.QuietTime, maxDelay: cfg.MaxDelay, tenants: map[tsdb.Key]*tenantMoves{}}}
}

// Run checks for moved series at every interval until ctx is canceled.
func (e *Evictor) Run(ctx context.Context) error {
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

func (e *Evictor) check(ctx context.Context, now time.Time) {
	if !e.cfg.Replayed() {
		return
	}
	st, announced := e.cfg.State(), e.cfg.Announced()
	if st != e.seenState || announced != e.seenRevision {
		e.seenState, e.seenRevision = st, announced
		e.observe(st, announced, now)
	}
	healths := e.cfg.Health()
	own := health.Of(healths, st.Holder(e.self).GetName()).GetReport()
	isShortOfMemory := own.GetMemoryShortage() != nil || len(own.GetThrottledTenants()) > 0
	for _, key := range e.moves.due(now, isCopyingRunning(healths) && !isShortOfMemory) {
		if ctx.Err() != nil {
			return
		}
		e.evict(ctx, key, now)
	}
}

// isCopyingRunning reports whether any member is copying samples, and may thus read this node's heads. An eviction
// waits for such a reader. Meanwhile, the tenant's queries are paused, and no repair on this node yields to writes.
func isCopyingRunning(healths []*clusterpb.Health) bool {
	timeout := health.ContactTimeout(healths...)
	return slices.ContainsFunc(healths, func(h *clusterpb.Health) bool {
		repair := h.GetReport().GetRepair()
		return repair.GetBackfill() && repair.GetHeldUpBy() == "" && health.HeardWithin(h, timeout)
	})
}

// observe records which tenants have slots that moved away from this store.
func (e *Evictor) observe(st *state.State, announced uint64, now time.Time) {
	own := ring.Store(st.StoreByID(e.cfg.Store[:]).GetNumber())
	if own != e.self {
		e.self, e.movedAway = own, nil
		e.moves.keepOnly(nil)
	}
	m := st.Holder(own)
	if own == 0 || m == nil || m.GetState() == clusterpb.MemberState_REMOVING {
		e.moves.keepOnly(nil) // a node that is being removed writes all its series to blocks anyway
		return
	}
	e.movedAway = st.MovedAwayFrom(own, announced, e.movedAway)
	keys := map[tsdb.Key]bool{}
	for _, key := range e.cfg.Data.Keys() {
		keys[key] = true
		t := st.Tenant(key.Tenant)
		if t.GetIncarnation() != key.Incarnation {
			continue
		}
		if r, ok := e.movedAway.Of(t); ok {
			e.moves.moved(key, movePosition{t.GetRoute().GetFrom(), r.Generation}, now)
		}
	}
	e.moves.keepOnly(keys)
}

// evict drops from memory a tenant's series whose slots have moved to other nodes.
func (e *Evictor) evict(ctx context.Context, key tsdb.Key, now time.Time) {
	t := e.seenState.Tenant(key.Tenant)
	if t.GetIncarnation() != key.Incarnation {
		return
	}
	r, ok := e.movedAway.Of(t)
	if !ok {
		return // the tenant has moved to another ring in the meantime
	}
	_, err := e.cfg.Data.EvictMoved(ctx, key, e.cfg.MinSeries, r.Contains(t))
	switch {
	case err == nil:
		e.moves.evicted(key)
	case ctx.Err() == nil && !errors.Is(err, tsdb.ErrUnknownTenant):
		e.moves.failed(key, now)
		e.cfg.Log.Warn("failed to evict moved series, they stay in memory until the retry or the next head compaction",
			"tenant", key.Tenant, "err", err, "next_try", e.moves.tenants[key].retryAt)
	}
}

// movePosition identifies the latest move of slots away from this store. It consists of the first
// revision of the tenant's route, and a counter that grows whenever more slots have moved away.
type movePosition struct{ route, generation uint64 }

// moveTracker decides when to evict the series of slots that have moved to other nodes. For each
// tenant, it records when slots last moved and which move the last eviction covered.
type moveTracker struct {
	quietTime, maxDelay time.Duration
	tenants             map[tsdb.Key]*tenantMoves
}

type tenantMoves struct {
	evicted, seen movePosition
	first         time.Time // when the evictor first saw a slot move after its last eviction
	latest        time.Time
	retryAt       time.Time // earliest next attempt after a failed eviction
}

// retryDelay is the pause after a failed eviction. The usual cause of a failure is a full
// disk.
const retryDelay = time.Minute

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

// due returns the tenants whose moved series should be evicted now. While evictions are postponed, only maxDelay applies.
func (t *moveTracker) due(now time.Time, postponed bool) (keys []tsdb.Key) {
	for key, m := range t.tenants {
		if m.seen == m.evicted || now.Before(m.retryAt) {
			continue
		}
		isQuiet := !postponed && now.Sub(m.latest) >= t.quietTime
		if isQuiet || now.Sub(m.first) >= t.maxDelay {
			keys = append(keys, key)
		}
	}
	return keys
}

func (t *moveTracker) evicted(key tsdb.Key) { t.tenants[key].evicted = t.tenants[key].seen }

func (t *moveTracker) failed(key tsdb.Key, now time.Time) {
	t.tenants[key].retryAt = now.Add(retryDelay)
}

// keepOnly drops the recorded slot moves of all tenants except the given ones.
func (t *moveTracker) keepOnly(keys map[tsdb.Key]bool) {
	maps.DeleteFunc(t.tenants, func(key tsdb.Key, _ *tenantMoves) bool { return !keys[key] })
}
