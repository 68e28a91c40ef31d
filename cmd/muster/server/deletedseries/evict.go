// Package deletedseries applies the deletions of series in the control state to this node's storage. It evicts
// deleted series from the heads, and erases the samples of final deletions from disk.
package deletedseries

import (
	"context"
	"log/slog"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

// Config holds the dependencies of both loops. All fields are required.
type Config struct {
	State func() *state.State
	// Replayed reports whether the DB is open.
	Replayed func() bool
	DB       *tsdb.DB
	// Every is the pause between two rounds.
	Every time.Duration
	Log   *slog.Logger
}

// eachRound calls f with the tenants that have deletions at a revision, until ctx ends.
func (c Config) eachRound(ctx context.Context, f func(revision uint64, tenants []*clusterpb.Tenant)) {
	var (
		listed  *state.State
		tenants []*clusterpb.Tenant
	)
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(c.Every):
		}
		if st := c.State(); st != listed {
			listed, tenants = st, nil
			st.WalkTenantsWithData(func(t *clusterpb.Tenant) {
				if len(t.GetDeletions().GetRecords()) > 0 {
					tenants = append(tenants, t)
				}
			})
		}
		if len(tenants) > 0 && c.Replayed() {
			f(listed.Revision(), tenants)
		}
	}
}

func keyOf(t *clusterpb.Tenant) tsdb.Key {
	return tsdb.Key{Tenant: t.GetId(), Incarnation: t.GetIncarnation()}
}

// Evictor removes deleted series from the heads.
type Evictor struct{ Config }

// Run evicts series until ctx ends.
func (e Evictor) Run(ctx context.Context) error {
	e.eachRound(ctx, func(_ uint64, tenants []*clusterpb.Tenant) {
		for _, t := range tenants {
			if err := e.DB.Relief().EvictDeleted(ctx, keyOf(t)); err != nil && ctx.Err() == nil {
				e.Log.Warn("failed to evict deleted series, retrying", "tenant", t.GetId(), "err", err)
			}
		}
	})
	return nil
}
