package repair

import (
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// The block fetched from the first source is found to be damaged before the watermark is saved.
func TestABlockDamagedDuringABackfillStaysAGap(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.writeMinute(inClosedWindow(), "n3")
		b.loseDisk(1, time.Now())
		n2, damaged := b.nodes[1], false
		n2.copier.cfg.Data = afterBlocks{n2.DB, func() {
			if !damaged {
				damaged = true
				b.damage(n2)
			}
		}}
		b.copyEpochs()
		require.True(t, damaged)
		require.NotEmpty(t, b.status().Of(health.Repairing))
		b.repair()
		require.Len(t, b.samples(n2), series)
		b.requireNoProblem()
	})
}

// Initially n2 is the only store that has finished copying, and n3 missed the samples.
func TestABackfilledBlockThatIsLostIsFetchedAgain(t *testing.T) {
	for name, lose := range map[string]func(*testCluster){
		"damaged": func(b *testCluster) { b.damage(b.nodes[1]) },
		"deleted": func(b *testCluster) {
			dir := b.blocks(b.nodes[1])[0].Dir
			b.reopen(1, func() { require.NoError(b.t, os.RemoveAll(dir)) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			onCopies(t, func(t *testing.T, b *testCluster) {
				b.writeMinute(inClosedWindow(), "n3")
				b.loseDisk(1, time.Now())
				b.assign()
				require.NoError(t, b.pass(b.nodes[1]))
				b.down["n1"] = true
				require.Empty(t, b.status().Of(health.Unavailable))
				lose(b)
				n2 := b.nodes[1]
				require.NoError(t, n2.healer.fillGaps(t.Context()))
				require.NotEmpty(t, b.status().Of(health.Unavailable))
				require.ErrorIs(t, b.pass(b.nodes[2]), errTooFewReplicas, "n2 is no source either")
				b.down["n1"] = false
				b.repair()
				require.Len(t, b.samples(n2), series)
				require.Empty(t, n2.DB.Status(b.key).Gaps)
				b.requireNoProblem()
			})
		})
	}
}

func TestATargetProvesTheGapOfTheLastReplica(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		n1 := b.nodes[0]
		b.writeMinute(inClosedWindow())
		for _, name := range []string{"n4", "n5"} {
			b.join(name)
			b.remove(b.nodes[1])
		}
		require.NoError(t, n1.DB.Cut(t.Context(), b.key))
		b.damage(n1)
		b.down["n4"], b.down["n5"] = true, true
		require.NoError(t, n1.healer.fillGaps(t.Context()))
		require.NotEmpty(t, n1.DB.Status(b.key).Gaps)
		clear(b.down)
		require.NoError(t, n1.healer.fillGaps(t.Context()))
		require.Empty(t, n1.DB.Status(b.key).Gaps)
		b.requireRestored(60)
	})
}

// The tenant is deleted while its window is being compared, and is restored later.
func TestATenantDeletedDuringABackfillKeepsItsGap(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		from := inClosedWindow()
		b.writeMinute(from, "n3")
		b.loseDisk(1, time.Now())
		b.assign()
		n2, deleted := b.nodes[1], false
		b.onDigests(b.nodes[0], func(asked time.Time) error {
			if asked.After(from) || deleted {
				return nil
			}
			deleted = true
			b.ApplyAt(time.Now().UnixMilli(), &clusterpb.DeleteTenant{Id: "acme"})
			return tsdb.ErrUnknownTenant
		})
		require.ErrorIs(t, b.pass(n2), errTooFewReplicas)
		require.True(t, deleted)
		b.ApplyAt(time.Now().UnixMilli(), &clusterpb.UndeleteTenant{Id: "acme"})
		b.copyEpochs()
		require.Len(t, b.samples(n2), series)
	})
}

// closeTenant makes a node respond as if it could not open a tenant.
func (b *testCluster) closeTenant(p *testNode, tenant string) {
	server := b.server(p)
	b.serve(p, stubDigests{server, func(r *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) (err error) {
		for _, k := range r.GetTenants() {
			r.Tenants = []*peerpb.TenantKey{k}
			if k.GetTenant() == tenant {
				err = stream.Send(&peerpb.TenantDigest{Error: tsdb.ErrNotReady.Error()})
			} else {
				err = server.Digests(r, stream)
			}
		}
		return err
	}})
}

// n2 cannot open the tenant "broken". n1 has lost a minute of samples, which n2 and n3 still have
// for the tenant "acme".
func TestAClosedTenantDoesNotBlockOtherRepairs(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterOfCopies(t, 3)
		b.AddTenant("broken")
		n1, n2, from := b.nodes[0], b.nodes[1], time.Now().Add(-10*time.Minute).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60, "n1")
		}
		b.closeTenant(n2, "broken")
		require.NoError(t, n1.DB.Gaps().Declare(from, from.Add(time.Minute)))
		for range 3 {
			require.NoError(t, n1.healer.fillGaps(t.Context()))
			clear(n1.healer.gapAttempts)
		}
		require.Empty(t, n1.DB.Status(b.key).Gaps)
	})
}

func TestOneTenantDoesNotHoldUpTheBackfillOfOthers(t *testing.T) {
	for name, spoil := range map[string]func(*testCluster){
		"closed":  func(b *testCluster) { b.closeTenant(b.nodes[0], b.key.Tenant) },
		"damaged": func(b *testCluster) { b.damage(b.nodes[0]) },
	} {
		t.Run(name, func(t *testing.T) {
			onCopies(t, func(t *testing.T, b *testCluster) {
				broken, other := b.key, b.AddTenant("other") // the broken tenant is compared first
				for _, b.key = range []tsdb.Key{other, broken} {
					b.writeMinute(inClosedWindow(), "n3")
				}
				require.NoError(t, b.nodes[0].DB.Cut(t.Context(), broken))
				spoil(b)
				b.loseDisk(1, time.Now())
				b.assign()
				require.ErrorContains(t, b.pass(b.nodes[1]), "tenant acme")
				b.key = other
				require.Len(t, b.samples(b.nodes[1]), series)
				b.down["n1"] = true
				unreadable := b.status().Of(health.Unavailable, health.Lost)
				require.NotEmpty(t, unreadable)
				for _, f := range unreadable {
					require.Equal(t, []string{"acme"}, f.Tenants)
				}
			})
		})
	}
}

// n1's disk hangs while its connection stays open. Contacting n1 for every window would cost one
// timeout per window.
func TestASourceThatHangsIsAskedOnceInAPass(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.writeMinute(inClosedWindow())
		b.loseDisk(1, time.Now())
		b.assign()
		n1, n2, asked := b.nodes[0], b.nodes[1], new(atomic.Int64)
		b.serve(n1, stubDigests{digests: func(_ *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) error {
			asked.Add(1)
			<-stream.Context().Done()
			return stream.Context().Err()
		}})
		n2.copier.recvTimeout = 5 * time.Second
		require.ErrorIs(t, b.pass(n2), errRecvTimeout)
		require.EqualValues(t, 1, asked.Load())
		require.Len(t, b.samples(n2), series)
		b.serve(n1, b.server(n1))
		b.copyEpochs()
	})
}

// The copying for a lost store starts late. n1 and n3 lost a minute of samples several hours after
// the end of that store's last epoch.
func TestAnAcceptedLossNearAnEpochLeavesNoProblem(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.assign()
		b.loseDisk(1, time.Now())
		at := time.Now().Add(280 * time.Minute)
		time.Sleep(5 * time.Hour)
		for _, i := range []int{0, 2} {
			require.NoError(t, b.nodes[i].DB.Gaps().Declare(at, at.Add(time.Minute)))
		}
		b.repair()
		b.acceptLoss()
		b.repair()
		b.requireNoProblem()
	})
}
