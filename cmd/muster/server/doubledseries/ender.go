package doubledseries

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/ingest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
	"github.com/muster-metrics/muster/tsdb"
)

const (
	// lookback is how long queries show a series after its last sample, unless a stale marker ends it.
	lookback = 5 * time.Minute
	// Stale markers are written in two passes after HA deduplication is enabled. The first pass
	// waits for firstPassDelay, which lets the other nodes apply the new setting. The second
	// follows after secondPassDelay, and covers in-flight writes and nodes that applied the setting
	// late.
	firstPassDelay, secondPassDelay = 2 * time.Second, 30 * time.Second
	// markersPerWrite is the maximum number of stale markers in one write.
	markersPerWrite = 2000
)

// Storage is the part of tsdb.DB that an Ender uses.
type Storage interface {
	ChunkQuerier(key tsdb.Key, mint, maxt int64) (promstorage.ChunkQuerier, error)
}

// Config holds the dependencies of an Ender.
type Config struct {
	State func() *state.State
	Now   func() time.Time // cluster time
	Data  Storage
	// EndSeries writes stale markers to a quorum of replicas.
	EndSeries func(ctx context.Context, tenant string, ends []ingest.SeriesEnd) error
	Timing    timing.Timing
	Log       *slog.Logger
}

// Ender writes stale markers for the series that carry a replica label when a tenant's HA
// deduplication is enabled. Otherwise queries would return those series next to their deduplicated
// successors for five minutes.
//
// Each node writes the markers for the series that it holds to a quorum. All replicas of a series
// choose the same timestamp, so the series gets a single marker.
type Ender struct {
	cfg Config

	mu       sync.Mutex
	switches map[tsdb.Key]haSwitch
}

// haSwitch records when a tenant's HA deduplication was enabled and when the next pass that writes
// stale markers for its series is due.
type haSwitch struct {
	at         int64 // when HA deduplication was enabled according to the control state, in Unix milliseconds
	due        time.Time
	secondPass bool // whether the next pass of stale markers is the second and last
}

// New returns an Ender. Observe must be called with every control state change.
func New(cfg Config) *Ender {
	return &Ender{cfg: cfg, switches: map[tsdb.Key]haSwitch{}}
}

// Observe schedules stale markers for each tenant whose HA deduplication was enabled, or whose HA
// labels were changed, by a control state change.
func (e *Ender) Observe(c consensus.Change) {
	schedule := func(t *clusterpb.Tenant) bool {
		if t == nil || c.New.HA(t) == nil || c.Old != nil && sameLabels(c.Old.HA(c.Old.Tenant(t.GetId())), c.New.HA(t)) {
			return true
		}
		e.mu.Lock()
		defer e.mu.Unlock()
		e.switches[tsdb.Key{Tenant: t.GetId(), Incarnation: t.GetIncarnation()}] = haSwitch{
			at: max(t.GetChangedMs(), c.New.Settings().GetChangedMs()), due: time.Now().Add(firstPassDelay),
		}
		return true
	}
	if c.Keys.AllTenants || c.Keys.Settings || c.Old == nil {
		c.New.WalkTenants("", schedule)
		return
	}
	for _, id := range c.Keys.Tenants {
		schedule(c.New.Tenant(id))
	}
}

func sameLabels(before, after *sendergroup.Options) bool {
	return before != nil && before.ReplicaLabel == after.ReplicaLabel && slices.Equal(before.ClusterLabels, after.ClusterLabels)
}

// Run writes the stale markers for the scheduled tenants until ctx is canceled.
func (e *Ender) Run(ctx context.Context) error {
	timing.Every(ctx, e.cfg.Timing.Interval(time.Second), func() {
		for key, s := range e.takeDue() {
			if err := e.end(ctx, key, s.at); err != nil && s.secondPass && ctx.Err() == nil {
				e.cfg.Log.Warn("failed to mark series with a replica label as stale, queries return them for five more minutes", "tenant", key.Tenant, "err", err)
			}
		}
	})
	return nil
}

// takeDue returns the tenants for which stale markers must be written now. A tenant that is
// returned for the first time is scheduled for a second pass.
func (e *Ender) takeDue() map[tsdb.Key]haSwitch {
	e.mu.Lock()
	defer e.mu.Unlock()
	due, now := map[tsdb.Key]haSwitch{}, time.Now()
	for key, s := range e.switches {
		if now.Before(s.due) {
			continue
		}
		due[key], e.switches[key] = s, haSwitch{at: s.at, due: now.Add(secondPassDelay), secondPass: true}
		if s.secondPass {
			delete(e.switches, key)
		}
	}
	return due
}

// end writes a stale marker for each series that has the HA replica and cluster labels and is still
// visible to queries. The marker's timestamp is the time at which HA deduplication was enabled, or
// just after the series' last sample if that is later.
func (e *Ender) end(ctx context.Context, key tsdb.Key, at int64) (err error) {
	st := e.cfg.State()
	t, since := st.Tenant(key.Tenant), e.cfg.Now().Add(-lookback).UnixMilli()
	options := st.HA(t)
	if t.GetIncarnation() != key.Incarnation || options == nil || at < since {
		return nil
	}
	q, err := e.cfg.Data.ChunkQuerier(key, since, math.MaxInt64)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	matchers := []*labels.Matcher{labels.MustNewMatcher(labels.MatchNotEqual, options.ReplicaLabel, "")}
	for _, name := range options.ClusterLabels {
		matchers = append(matchers, labels.MustNewMatcher(labels.MatchNotEqual, name, ""))
	}
	var ends []ingest.SeriesEnd
	set := q.Select(ctx, false, &promstorage.SelectHints{Start: since, End: math.MaxInt64, DisableTrimming: true}, matchers...)
	for set.Next() {
		if last, live := lastSample(set.At()); live {
			ends = append(ends, ingest.SeriesEnd{Labels: set.At().Labels().Copy(), At: max(at, last+1)})
		}
		if len(ends) == markersPerWrite {
			if err := e.cfg.EndSeries(ctx, key.Tenant, ends); err != nil {
				return err
			}
			ends = ends[:0]
		}
	}
	return errors.Join(set.Err(), e.cfg.EndSeries(ctx, key.Tenant, ends))
}

// lastSample returns the timestamp of a series' newest sample. live is false if that sample is a
// stale marker or the series has no samples.
func lastSample(s promstorage.ChunkSeries) (t int64, live bool) {
	var newest chunks.Meta
	for all := s.Iterator(nil); all.Next(); {
		newest = all.At()
	}
	if newest.Chunk == nil {
		return 0, false
	}
	samples := newest.Chunk.Iterator(nil)
	for kind := samples.Next(); kind != chunkenc.ValNone; kind = samples.Next() {
		var v float64
		if kind == chunkenc.ValFloat {
			t, v = samples.At()
		} else {
			at, h := samples.AtFloatHistogram(nil)
			t, v = at, h.Sum
		}
		live = !value.IsStaleNaN(v)
	}
	return t, live
}
