package repair

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

// joinLater writes samples and adds n3 to the cluster 20 hours later.
func (b *testCluster) joinLater() (written time.Time, n3 *testNode) {
	written = time.Now()
	b.writeMinute(written)
	time.Sleep(20 * time.Hour)
	n3 = b.join("n3")
	b.settle(time.Now().UnixMilli())
	return written, n3
}

// endsWithAllSamples runs repair and copying, with their normal backoffs, until the node's removal
// can finish.
func (b *testCluster) endsWithAllSamples(leaving *testNode) {
	b.t.Helper()
	for round := 0; len(b.stillNeeded(leaving)) > 0; round++ {
		require.Less(b.t, round, 5, "the removal waits: %v", b.stillNeeded(leaving))
		for _, p := range b.nodes {
			require.NoError(b.t, p.healer.fillGaps(b.t.Context()))
			p.copier.round(b.t.Context())
		}
	}
	b.drop(leaving)
	require.Len(b.t, b.visible(), series)
	b.requireNoProblem()
}

// n3 has the only copy of its slots, so its recorded loss of samples can never be repaired. The lost
// time range starts before n3 was given these slots. The operator accepts the data loss, but that does
// not cover the time before n3 had the slots.
func TestATargetWithAGapThatNeverEndsLetsARemovalEnd(t *testing.T) {
	withCopiedEpochs(t, 2, 1, func(t *testing.T, b *testCluster) {
		written, n3 := b.joinLater()
		require.NoError(t, n3.DB.Gaps().Declare(written, time.Now()))
		b.repair()
		b.acceptLoss()
		n2 := b.nodes[1]
		b.beginRemoval(n2)
		b.empty(n2, false)
		b.assign()
		b.endsWithAllSamples(n2)
		require.Greater(t, b.status().Of(health.Accepted)[0].Period.Begin, written.Add(time.Hour).UnixMilli(), "the samples of n2 are complete")

		b.damage(n3)
		b.repair()
		require.Less(t, b.status().Of(health.Lost)[0].Period.Begin, written.UnixMilli(), "a later gap counts for the target")
	})
}

// n3 loses the blocks that it copied from n2. The samples of its own slots are lost too, and
// the operator accepts both losses.
func TestARemovalWaitsUntilATargetHasFetchedItsGapAgain(t *testing.T) {
	withCopiedEpochs(t, 3, 1, func(t *testing.T, b *testCluster) {
		n2, n3 := b.nodes[1], b.nodes[2]
		for i := range series {
			b.write(i, inClosedWindow(), 60)
		}
		b.beginRemoval(n2)
		b.empty(n2, false)
		b.copyEpochs()
		require.Empty(t, b.stillNeeded(n2))
		b.damage(n3) // n3's own samples are still in the head and survive
		require.Less(t, len(b.samples(b.nodes[0]))+len(b.samples(n3)), series)
		b.acceptLoss()
		b.endsWithAllSamples(n2)
	})
}

// The leaving node has lost samples too, so the store that copies from it cannot repair its own
// loss until the operator accepts the data loss.
func TestAnAcceptanceEndsTheBackoffOfAGap(t *testing.T) {
	withCopiedEpochs(t, 2, 1, func(t *testing.T, b *testCluster) {
		written, n3 := b.joinLater()
		n2 := b.nodes[1]
		require.NoError(t, n2.DB.Gaps().Declare(time.Now(), time.Now()))
		require.NoError(t, n3.DB.Gaps().Declare(written, time.Now()))
		b.beginRemoval(n2)
		b.empty(n2, false)
		b.repair()
		b.acceptLoss()
		b.endsWithAllSamples(n2)
	})
}

// n3 has lost the last copy of the samples of the removed node n2, so they cannot be fetched again.
func TestATargetThatHasLostALastCopyLetsTheNextRemovalEnd(t *testing.T) {
	withCopiedEpochs(t, 2, 1, func(t *testing.T, b *testCluster) {
		written, n3 := b.joinLater()
		b.remove(b.nodes[1])
		n1 := b.nodes[0]
		b.beginRemoval(n1)
		b.empty(n1, false)
		b.copyEpochs()
		require.NoError(t, n3.DB.Gaps().Declare(written, time.Now()))
		b.acceptLoss()
		b.endsWithAllSamples(n1)
	})
}

func TestALossOfADeletedTenantIsNamedAndCanBeAccepted(t *testing.T) {
	withCopiedEpochs(t, 3, 1, func(t *testing.T, b *testCluster) {
		n2 := b.nodes[1]
		b.AddTenant("other")
		b.writeMinute(inClosedWindow())
		require.NoError(t, n2.DB.Cut(t.Context(), b.key))
		b.damage(n2)
		b.ApplyAt(time.Now().UnixMilli(), &clusterpb.DeleteTenant{Id: "acme"})
		for _, p := range b.nodes {
			p.DB.SetTenants([]tsdb.Settings{{Key: b.key, Deleted: true}}, nil)
		}
		b.beginRemoval(n2)
		b.empty(n2, false)
		b.repair()
		require.NotEmpty(t, b.stillNeeded(n2))
		lost := b.status().Of(health.Lost)
		require.Len(t, lost, 1)
		require.Contains(t, lost[0].String(), "the samples of deleted tenant acme ")
		require.NotContains(t, lost[0].String(), "503")

		b.acceptLoss()
		b.repair()
		require.Empty(t, b.stillNeeded(n2))
		b.drop(n2)
		require.Empty(t, b.status().Findings)
		b.ApplyAt(time.Now().UnixMilli(), &clusterpb.UndeleteTenant{Id: "acme"})
		require.NotEmpty(t, b.status().Of(health.Accepted))
		b.requireNoProblem()
	})
}

func TestALaterLossOfTheSameStoreNeedsAnotherAcceptance(t *testing.T) {
	for name, lose := range map[string]func(*testCluster, time.Time){
		"damaged block": func(b *testCluster, _ time.Time) { b.damage(b.nodes[0]) },
		"equal gap": func(b *testCluster, from time.Time) {
			require.NoError(b.t, b.nodes[0].DB.Gaps().Declare(from, from))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCopiedEpochs(t, 1, 1, func(t *testing.T, b *testCluster) {
				from := inClosedWindow().Add(-time.Hour)
				b.writeMinute(inClosedWindow())
				require.NoError(t, b.nodes[0].DB.Cut(t.Context(), b.key))
				require.NoError(t, b.nodes[0].DB.Gaps().Declare(from, time.Now().Add(time.Hour)))
				b.acceptLoss()
				b.repair()
				b.reopen(0, nil)
				b.requireNoProblem()

				lose(b, from)
				require.NotEmpty(t, b.status().Of(health.Lost))
				b.acceptLoss()
				b.repair()
				b.requireNoProblem()
			})
		})
	}
}

func TestAWaitingBackfillNamesTheNodesThatItNeeds(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.loseDisk(1, time.Now())
		b.assign()
		b.down["n3"] = true
		require.ErrorContains(t, b.pass(b.nodes[1]), ": waiting for n3")
		b.down["n1"] = true
		require.ErrorContains(t, b.pass(b.nodes[1]), ": waiting for n1, n3")
		clear(b.down)
		b.loseDisk(2, time.Now())
		b.assign()
		require.ErrorContains(t, b.pass(b.nodes[1]), "muster cluster accept-loss")
	})
}
