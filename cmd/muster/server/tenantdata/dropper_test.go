package tenantdata

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

// dropBed is a node of a two-member cluster that is over its size limit.
type dropBed struct {
	*statetest.Cluster
	*Dropper
	t        *testing.T
	drop     tsdb.Drop
	file     string
	other    *clusterpb.Health
	applied  *state.State // if not nil, the node applies no further changes
	failure  error        // outcome of proposals
	noLeader bool
	executed int
}

func newDropBed(t *testing.T, hasBucket bool) *dropBed {
	b := &dropBed{Cluster: statetest.New(t, time.Now, nil), t: t, file: filepath.Join(t.TempDir(), "dropped.json")}
	b.Join("n2")
	b.other = &clusterpb.Health{Report: &clusterpb.Report{Node: "n2", HasBucket: hasBucket}}
	b.drop = tsdb.Drop{Key: tsdb.Key{Tenant: "a", Incarnation: b.PutTenant("a")}, Before: time.Now().Add(-time.Hour).UnixMilli(), Discards: !hasBucket, Early: hasBucket}
	b.start(hasBucket)
	return b
}

func (b *dropBed) start(hasBucket bool) {
	record, err := OpenDropRecord(b.file)
	require.NoError(b.t, err)
	b.Dropper = NewDropper(DropperConfig{
		Node: "n1", Cluster: b, Space: b, Record: record, HasBucket: hasBucket, Now: time.Now, Log: slog.New(slog.DiscardHandler),
		DeletionTime: func() time.Time { return map[bool]time.Time{false: time.Now()}[b.noLeader] },
	})
}

func (b *dropBed) State() *state.State {
	if b.applied != nil {
		return b.applied
	}
	return b.Cluster.State()
}

func (b *dropBed) Propose(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
	if b.failure != nil {
		return nil, b.failure
	}
	return b.Cluster.Propose(ctx, cmd)
}

func (b *dropBed) Health() []*clusterpb.Health         { return []*clusterpb.Health{b.other} }
func (b *dropBed) Shortage() (onDisk, overLimit int64) { return 0, int64(1 - b.executed) }
func (b *dropBed) Plan(bool) []tsdb.Drop               { return []tsdb.Drop{b.drop} }

func (b *dropBed) Execute(d tsdb.Drop) (int, int64, error) {
	drops := b.State().Tenant("a").GetDrops()
	require.Equal(b.t, d.Before, drops.GetBeforeMs(), "the drop is applied before the deletion")
	require.Equal(b.t, d.Discards, drops.GetDiscardedBeforeMs() == d.Before)
	require.Equal(b.t, d.Early, drops.GetEarlyMs() > 0)
	require.FileExists(b.t, b.file)
	b.executed++
	return 1, 1, nil
}

func TestBlocksAreDeletedOnlyAfterTheDropIsApplied(t *testing.T) {
	b := newDropBed(t, true)
	b.noLeader = true
	require.ErrorContains(t, b.round(t.Context()), "no leader")
	b.noLeader, b.failure = false, consensus.ErrUnknownOutcome
	require.ErrorIs(t, b.round(t.Context()), consensus.ErrUnknownOutcome)
	b.failure, b.applied = nil, b.State()
	require.NoError(t, b.round(t.Context()))
	require.Zero(t, b.executed)

	b.applied = nil
	b.start(true) // a crash between the commit and the deletion
	require.NoError(t, b.round(t.Context()))
	require.Equal(t, 1, b.executed)
}

func TestANodeWithoutABucketDeletesOnlyIfTheClusterHasNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newDropBed(t, false)
		b.other.Report.HasBucket = true
		require.ErrorContains(t, b.round(t.Context()), "n2 has a bucket")
		b.other = &clusterpb.Health{Report: &clusterpb.Report{Node: "n2"}, LastContactMs: -1} // a new leader has not heard of n2
		time.Sleep(2 * reportWait)
		require.ErrorContains(t, b.round(t.Context()), "n2 has a bucket")

		b.start(false)
		require.ErrorContains(t, b.round(t.Context()), "n2 has not reported")
		require.Zero(t, b.executed)
		time.Sleep(reportWait)
		require.NoError(t, b.round(t.Context()))
		require.Equal(t, 1, b.executed)
	})
}

func TestDropsThatARecoveryLostAreCommittedAgain(t *testing.T) {
	b := newDropBed(t, true)
	backup := b.State()
	require.NoError(t, b.round(t.Context()))
	dropped := b.State().Tenant("a").GetDrops()
	require.False(t, b.cfg.Record.Unannounced(b.State, b.drop.Key))

	b.Cluster = statetest.From(t, time.Now, backup)
	b.start(true)
	b.failure = consensus.ErrNoLeader
	require.Error(t, b.round(t.Context()))
	require.True(t, b.cfg.Record.Unannounced(b.State, b.drop.Key))
	b.failure = nil
	require.NoError(t, b.round(t.Context()))
	require.True(t, state.CoversDrops(b.State().Tenant("a").GetDrops(), dropped))
	require.False(t, b.cfg.Record.Unannounced(b.State, b.drop.Key))

	b.Apply(&clusterpb.DeleteTenant{Id: "a", Now: true})
	require.NoError(t, b.round(t.Context()))
	b.start(true)
	require.Empty(t, *b.cfg.Record.drops.Load())
}

func TestDropsAreReportedForTenMinutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newDropBed(t, true)
		require.NoError(t, b.round(t.Context()))
		time.Sleep(9 * time.Minute)
		require.Equal(t, []string{"a"}, b.Recent(1).GetTenants())
		time.Sleep(2 * time.Minute)
		require.Nil(t, b.Recent(1))
	})
}
