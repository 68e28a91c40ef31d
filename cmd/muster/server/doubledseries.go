package server

import (
	"context"
	"errors"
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
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/ingest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
	"github.com/muster-metrics/muster/tsdb"
)

const (
	// lookback is how long queries show a series after its last sample, unless a stale marker ends it.
	lookback = 5 * time.Minute
	// firstEndAfter lets the other nodes hear of the switch. lastEndAfter is for writes that were under way, and
	// nodes that heard late.
	firstEndAfter, lastEndAfter = 2 * time.Second, 30 * time.Second
	// markersPerWrite bounds a write of stale markers.
	markersPerWrite = 2000
)

// doubledSeries ends the series that have a replica label when a tenant's ha is switched on. Queries would
// show them beside the series that follow them for five minutes otherwise.
//
// Each node writes stale markers for the series that it holds, to a quorum. The replicas of a series
// name the same time, so that it gets one marker.
type doubledSeries struct {
	node *Node

	mu       sync.Mutex
	switches map[tsdb.Key]haSwitch
}

// haSwitch is when a tenant's ha was switched on, and when its series are looked at next.
type haSwitch struct {
	at    int64 // Unix milliseconds, by the control state
	due   time.Time
	again bool // they were ended once
}

func newDoubledSeries(n *Node) *doubledSeries {
	return &doubledSeries{node: n, switches: map[tsdb.Key]haSwitch{}}
}

// notice looks for tenants whose series are grouped by other labels than before a change.
func (d *doubledSeries) notice(c consensus.Change) {
	look := func(t *clusterpb.Tenant) bool {
		if t == nil || c.New.HA(t) == nil || c.Old != nil && sameLabels(c.Old.HA(c.Old.Tenant(t.GetId())), c.New.HA(t)) {
			return true
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		d.switches[tsdb.Key{Tenant: t.GetId(), Incarnation: t.GetIncarnation()}] = haSwitch{
			at: max(t.GetChangedMs(), c.New.Settings().GetChangedMs()), due: time.Now().Add(firstEndAfter),
		}
		return true
	}
	if c.Keys.AllTenants || c.Keys.Settings || c.Old == nil {
		c.New.WalkTenants("", look)
		return
	}
	for _, id := range c.Keys.Tenants {
		look(c.New.Tenant(id))
	}
}

func sameLabels(was, is *sendergroup.Options) bool {
	return was != nil && was.ReplicaLabel == is.ReplicaLabel && slices.Equal(was.ClusterLabels, is.ClusterLabels)
}

// Run ends the series of the tenants that were noticed, until ctx ends.
func (d *doubledSeries) Run(ctx context.Context) error {
	timing.Every(ctx, d.node.cfg.Timing.Interval(time.Second), func() {
		for key, s := range d.takeDue() {
			if err := d.end(ctx, key, s.at); err != nil && s.again && ctx.Err() == nil {
				d.node.log.Warn("series with a replica label were not ended: queries show them for five minutes", "tenant", key.Tenant, "err", err)
			}
		}
	})
	return nil
}

// takeDue returns the switches whose time has come.
func (d *doubledSeries) takeDue() map[tsdb.Key]haSwitch {
	d.mu.Lock()
	defer d.mu.Unlock()
	due, now := map[tsdb.Key]haSwitch{}, time.Now()
	for key, s := range d.switches {
		if now.Before(s.due) {
			continue
		}
		due[key], d.switches[key] = s, haSwitch{at: s.at, due: now.Add(lastEndAfter), again: true}
		if s.again {
			delete(d.switches, key)
		}
	}
	return due
}

// end writes a stale marker for each series with both labels that queries still show: at the time of the switch, or
// right after a later sample.
func (d *doubledSeries) end(ctx context.Context, key tsdb.Key, at int64) (err error) {
	st := d.node.Cluster.State()
	t, since := st.Tenant(key.Tenant), d.node.Cluster.Time().Add(-lookback).UnixMilli()
	options := st.HA(t)
	if t.GetIncarnation() != key.Incarnation || options == nil || at < since {
		return nil
	}
	q, err := d.node.TSDB.ChunkQuerier(key, since, math.MaxInt64)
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
			if err := d.node.ingest.EndSeries(ctx, key.Tenant, ends); err != nil {
				return err
			}
			ends = ends[:0]
		}
	}
	return errors.Join(set.Err(), d.node.ingest.EndSeries(ctx, key.Tenant, ends))
}

// lastSample returns the time of a series' newest sample. live is false if that is a stale marker, or if there is
// none.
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
