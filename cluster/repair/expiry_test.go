package repair

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// expireUnshipped writes a minute of samples and waits until they are past their one-hour
// retention. The samples have not been uploaded to the bucket.
func (b *testCluster) expireUnshipped(without ...string) (from time.Time) {
	from, keep := time.Now().Add(-time.Minute), time.Hour.Milliseconds()
	b.ApplyAt(time.Now().UnixMilli(), &clusterpb.PutTenant{Id: b.key.Tenant, Spec: &clusterpb.TenantSpec{RetentionMs: &keep}, Now: true})
	require.Equal(b.t, keep, b.State().TenantConfig(b.State().Tenant(b.key.Tenant)).Retention)
	b.writeMinute(from, without...)
	b.unshippedExpiry = from.UnixMilli() + keep
	time.Sleep(5 * time.Hour)
	return from
}

func TestExpiredSamplesThatTheBucketLacksSurviveThreeLostDisks(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		b.expireUnshipped()
		for i := range 3 {
			b.loseDisk(i, time.Now())
			b.copyEpochs()
			b.requireRestored(60)
		}
	})
}

// The copying is delayed until all samples of the lost disk are past their retention.
func TestExpiredSamplesLackACopyUntilTheBucketHasThem(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		b.expireUnshipped()
		b.loseDisk(0, time.Now())
		b.assign()
		time.Sleep(48 * time.Hour)
		require.NotEmpty(t, b.status().Of(health.Repairing))
		require.Zero(t, b.tolerance())
		b.loseDisk(1, time.Now())
		require.Less(t, b.status().Of(health.Lost)[0].Period.Begin, b.unshippedExpiry, "the loss is named")

		b.unshippedExpiry = 0
		time.Sleep(48 * time.Hour)
		require.Empty(t, b.status().Findings)
	})
}

func TestAReplicaFetchesExpiredSamplesThatTheBucketLacks(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		b.missing("n1", "n3", b.expireUnshipped("n3"), 2)
		require.NoError(t, b.nodes[2].healer.round(t.Context()))
		b.requireCopies(series, 60)
	})
}

// n3 has uploaded and deleted its expired block. The other replicas have not uploaded their blocks
// yet.
func TestExpiredSamplesAreNoDifferenceBetweenReplicas(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		from, n3 := b.expireUnshipped("n3"), b.nodes[2].healer
		found, err := n3.Compare(t.Context(), Period{From: from.UnixMilli(), To: time.Now().UnixMilli()})
		require.NoError(t, err)
		require.Empty(t, found)
	})
}
