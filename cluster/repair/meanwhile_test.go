package repair

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// onDigests calls f with the start of the requested time range before a node responds to a Digests
// request.
func (b *testCluster) onDigests(p *testNode, f func(from time.Time) error) {
	real := b.server(p)
	b.serve(p, stubDigests{real, func(r *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) error {
		if err := f(time.UnixMilli(r.GetTimes()[0].GetMinTime())); err != nil {
			return stream.Send(&peerpb.TenantDigest{Error: err.Error()})
		}
		return real.Digests(r, stream)
	}})
}

// Repairing several hours of lost samples takes time. Meanwhile, a block in an already repaired
// part of that range is found to be damaged.
func TestABlockFoundDamagedWhileAGapIsComparedIsFetched(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2, from := b.nodes[1], time.Now().Add(-4*time.Hour).Truncate(2*time.Hour).Add(time.Minute)
		for i := range series {
			b.write(i, from, 60)
		}
		require.NoError(t, n2.DB.Cut(t.Context(), b.key))
		blocks, err := tsdb.BlocksIn(n2.DB.Path(b.key))
		require.NoError(t, err)
		require.Len(t, blocks, 1)
		damaged := false
		b.onDigests(b.nodes[2], func(asked time.Time) error {
			if !damaged && asked.After(from.Add(time.Hour)) {
				damaged = true
				require.NoError(t, os.Truncate(filepath.Join(blocks[0].Dir, "chunks", "000001"), 100))
				require.ErrorIs(t, n2.DB.CheckBlock(t.Context(), b.key, blocks[0].ULID), blockdir.ErrDamaged)
			}
			return nil
		})
		require.NoError(t, n2.DB.Gaps().Declare(from.Add(-time.Minute), time.Now()))
		for range 3 {
			require.NoError(t, n2.healer.fillGaps(t.Context()))
			clear(n2.healer.gapAttempts)
		}
		require.True(t, damaged)
		require.Len(t, b.samples(n2), series, "gaps that are left: %v", n2.DB.Status(b.key).Gaps)
	})
}

// An operator deletes the wrong tenant and restores it immediately. Only n1 still has the samples
// that n2 lost.
func TestTheGapOfATenantThatWasDeletedForAMomentStays(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2, from := b.nodes[1], time.Now().Add(-10*time.Minute).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60, "n2", "n3") // n1 and n2 acknowledged the samples, and n2 lost them
		}
		first := true
		b.onDigests(b.nodes[0], func(asked time.Time) error {
			if !first || asked.Add(2*time.Hour).Before(from) {
				return nil
			}
			first = false
			b.Apply(&clusterpb.DeleteTenant{Id: "acme"})
			return tsdb.ErrUnknownTenant
		})
		b.onDigests(b.nodes[2], func(time.Time) error {
			if b.State().Tenant("acme") == nil {
				b.Apply(&clusterpb.UndeleteTenant{Id: "acme"})
			}
			return nil
		})
		require.NoError(t, n2.DB.Gaps().Declare(from, from.Add(time.Minute)))
		for range 3 {
			require.NoError(t, n2.healer.fillGaps(t.Context()))
			clear(n2.healer.gapAttempts)
		}
		require.Len(t, b.samples(n2), series, "gaps that are left: %v", n2.DB.Status(b.key).Gaps)
	})
}

// healingData is a store that finishes repairing its lost samples while a digest is being computed.
type healingData struct {
	*tsdb.DB
	heal func()
}

func (d healingData) RepairQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	q, err := d.DB.RepairQuerier(key, mint, maxt)
	d.heal()
	return q, err
}

// n2 missed samples that n1 and n3 acknowledged, and n1 has lost them. While n2 compares its
// digests with n1, n1 refetches the samples from n3, and n3 then stops.
func TestADigestHasTheGapsThatEndMeanwhile(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n1, n2, from := b.nodes[0], b.nodes[1], time.Now().Add(-10*time.Minute).Truncate(time.Minute)
		for i := range series {
			b.write(i, from.Add(-time.Minute), 10)
			b.write(i, from, 60, "n1", "n2")
		}
		require.NoError(t, n1.DB.Gaps().Declare(from, from.Add(time.Minute)))
		b.serve(n1, NewServer(b.State, healingData{n1.DB, func() {
			if !b.down["n3"] {
				require.NoError(t, n1.healer.fillGaps(t.Context()))
				require.Empty(t, n1.DB.Gaps().All())
				b.down["n3"] = true
			}
		}}, n1.marks, n1.missed, n1.custodian.Kept))
		b.missing("n2", "n2", from, 2)
		if err := n2.healer.round(t.Context()); err != nil {
			require.ErrorIs(t, err, errTooFewReplicas)
			require.NoError(t, n2.healer.round(t.Context()))
		}
		require.Empty(t, n2.missed.Stores())
		require.Equal(t, b.samples(n1), b.samples(n2))
	})
}

// n2 and n3 acknowledged samples that n2 has lost. While n2 was down, n3 lost its disk, and n2's
// control state does not show that yet. n2 must not mistake n3's new store for the old replica.
func TestANewDiskIsNotTheReplicaThatWasLost(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2, from := b.nodes[1], time.Now().Add(-10*time.Minute).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60, "n1", "n2")
		}
		before := b.State()
		b.loseDisk(2, time.Now())
		require.NoError(t, n2.DB.Gaps().Declare(from, from.Add(time.Minute)))
		n2.healer.cfg.State = func() *state.State { return before }
		require.NoError(t, n2.healer.fillGaps(t.Context()))
		n2.healer.cfg.State = b.State
		require.NoError(t, n2.healer.fillGaps(t.Context()))
		require.NotEmpty(t, n2.DB.Status(b.key).Gaps, "nobody has the samples")
	})
}
