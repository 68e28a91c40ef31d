package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

const (
	// growthWait limits the wait for each step of a new tenant's growth.
	growthWait = 3 * time.Minute
	// keptSeries is the number of moved series below which a node does not evict them.
	keptSeries = 5000
	// evictionQuiet is longer than a node waits before it evicts moved series.
	evictionQuiet = 40 * time.Second
)

// measureMuster is measureLoad for a muster cluster. A new tenant starts with one shard, so the
// measured rounds begin when its shards have grown and the nodes have evicted the series that moved.
// That happens once in a tenant's life, but would otherwise count towards a few million samples.
func measureMuster(ctx context.Context, f *fleet.Fleet, l *load.Load, o options, start int64) (r result, err error) {
	id, series := l.Templates[0].Tenant, 0
	for _, t := range l.Templates {
		if t.Tenant == id {
			series += t.Samples()
		}
	}
	r = measureLoad(ctx, l, o, start, musterOf(f).usage, func(send func()) {
		err = fleet.AwaitWithin(ctx, growthWait, time.Second, func(ctx context.Context) error { return checkShards(ctx, f, id, series) })
		send()
		e := evictions{}
		err = errors.Join(err, fleet.AwaitWithin(ctx, growthWait, time.Second, func(ctx context.Context) error { return e.check(ctx, f, o) }))
	})
	return r, err
}

// checkShards returns an error while a node routes the tenant to fewer shards than its series need.
func checkShards(ctx context.Context, f *fleet.Fleet, id string, series int) error {
	for _, n := range f.Nodes {
		var t struct{ Placement struct{ Shards, Slots int } } // zero for releases without shards
		if _, err := n.AdminGet(ctx, "/api/v1/tenants/"+id, &t); err != nil {
			return err
		}
		if want := min(ring.ShardsFor(float64(series), t.Placement.Slots), t.Placement.Slots); t.Placement.Shards < want {
			return fmt.Errorf("tenant %s has %d shards on %s, but needs %d", id, t.Placement.Shards, n.Name, want)
		}
	}
	return nil
}

// evictions tracks how many series the nodes hold although they have moved to other nodes.
type evictions struct {
	moved int
	last  time.Time // when that number last changed
}

// check returns an error while nodes may still be evicting moved series. They finish at different
// times, and may keep a few series, so the number must also have stopped falling.
func (e *evictions) check(ctx context.Context, f *fleet.Fleet, o options) error {
	series, err := metricOfEach(ctx, f, "muster_tsdb_head_series")
	if err != nil {
		return err
	}
	factor := min(o.factor, len(f.Nodes))
	moved := -o.series * factor
	for _, n := range series {
		moved += int(n)
	}
	if moved != e.moved {
		e.moved, e.last = moved, time.Now()
	}
	if moved >= keptSeries*len(f.Nodes) || moved > 0 && time.Since(e.last) < evictionQuiet {
		return fmt.Errorf("the nodes still hold %d series that have moved", moved)
	}
	return nil
}
