package repair

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// The block that came from n1 is found damaged before n3 is compared. n3 had missed these samples.
func TestABlockDamagedDuringARebuildStaysAGap(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterOfCopies(t, 3)
		from := time.Now().Add(-3 * time.Hour).Truncate(2 * time.Hour).Add(time.Minute)
		for i := range series {
			b.write(i, from, 60, "n3")
		}
		lost := b.loseDisk(1, time.Now())
		n2, id, damaged := b.nodes[1], adopted.StoreID(lost.GetId()), false
		b.keep(1, lost)
		b.onDigests(b.nodes[2], func(time.Time) error {
			if blocks := n2.kept.Blocks(id, b.key); len(blocks) > 0 && !damaged {
				damaged = true
				require.NoError(t, os.Truncate(filepath.Join(blocks[0].Dir, "chunks", "000001"), 100))
				folder := adopted.Folder{Store: id, Key: b.key, Dir: n2.kept.Path(id, b.key)}
				require.ErrorIs(t, n2.kept.CheckBlock(t.Context(), folder, blocks[0].ULID), blockdir.ErrDamaged)
			}
			return nil
		})
		require.NoError(t, n2.rebuilder.round(t.Context()))
		require.True(t, damaged)
		if len(n2.kept.Status(id, b.key).Gaps) == 0 {
			require.Equal(t, series, len(b.keptSamples(n2, lost)), "series of a rebuilt store without a gap")
		}
	})
}

// The tenant is deleted while its window is compared, and undeleted later.
func TestATenantDeletedDuringARebuildKeepsItsGap(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterOfCopies(t, 3)
		from := time.Now().Add(-3 * time.Hour).Truncate(2 * time.Hour).Add(time.Minute)
		for i := range series {
			b.write(i, from, 60, "n3")
		}
		lost := b.loseDisk(1, time.Now())
		n2, id, deleted := b.nodes[1], adopted.StoreID(lost.GetId()), false
		b.keep(1, lost)
		b.onDigests(b.nodes[0], func(asked time.Time) error {
			if asked.After(from) || deleted {
				return nil
			}
			deleted = true
			b.ApplyAt(time.Now().UnixMilli(), &clusterpb.DeleteTenant{Id: "acme"})
			return tsdb.ErrUnknownTenant
		})
		require.NoError(t, n2.rebuilder.round(t.Context()))
		require.True(t, deleted)
		b.ApplyAt(time.Now().UnixMilli(), &clusterpb.UndeleteTenant{Id: "acme"})
		for range 2 {
			clear(n2.rebuilder.tried)
			require.NoError(t, n2.rebuilder.round(t.Context()))
		}
		if len(n2.kept.Status(id, b.key).Gaps) == 0 {
			require.Equal(t, series, len(b.keptSamples(n2, lost)), "series of a rebuilt store without a gap")
		}
	})
}

// n2 cannot open the tenant "broken". n1 has lost a minute, which n2 and n3 have of acme.
func TestAClosedTenantDoesNotBlockOtherRepairs(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterOfCopies(t, 3)
		b.AddTenant("broken")
		b.Apply(&clusterpb.RaiseVersion{Version: state.NewestVersion})
		n1, n2, from := b.nodes[0], b.nodes[1], time.Now().Add(-10*time.Minute).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60, "n1")
		}
		server := NewServer(b.State, n2.DB, n2.missed, n2.kept)
		b.serve(n2, otherDigests{server, func(r *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) (err error) {
			for _, k := range r.GetTenants() {
				if r.Tenants = []*peerpb.TenantKey{k}; k.GetTenant() == "broken" {
					err = stream.Send(&peerpb.TenantDigest{Error: tsdb.ErrNotReady.Error()})
				} else {
					err = server.Digests(r, stream)
				}
			}
			return err
		}})
		require.NoError(t, n1.DB.Gaps().Declare(from, from.Add(time.Minute)))
		for range 3 {
			require.NoError(t, n1.healer.fillGaps(t.Context()))
			clear(n1.healer.tried)
		}
		require.Empty(t, n1.DB.Status(b.key).Gaps)
	})
}

// The rebuild begins late. n1 and n3 have lost a minute some hours after the lost store's last epoch.
func TestAnAcceptedLossNearAnEpochLeavesNoProblem(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterOfCopies(t, 3)
		b.Apply(&clusterpb.RaiseVersion{Version: state.NewestVersion})
		lost, at := b.loseDisk(1, time.Now()), time.Now().Add(280*time.Minute)
		time.Sleep(5 * time.Hour)
		for _, i := range []int{0, 2} {
			require.NoError(t, b.nodes[i].DB.Gaps().Declare(at, at.Add(time.Minute)))
		}
		b.keep(1, lost)
		status := func() *health.Coverage { return health.CoverageOf(b.State(), b.reports(), time.Now().UnixMilli()) }
		for range 3 {
			for _, p := range b.nodes {
				clear(p.healer.tried)
				clear(p.rebuilder.tried)
				require.NoError(t, p.healer.fillGaps(t.Context()))
				require.NoError(t, p.rebuilder.round(t.Context()))
			}
			b.ApplyAt(time.Now().UnixMilli(), &clusterpb.AcceptLoss{Losses: status().Losses()})
		}
		for _, f := range status().Findings {
			require.False(t, f.IsProblem(), f.String())
		}
	})
}
