package repair

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// expireUnshipped writes a minute of samples, and returns once they are older than their retention of an hour.
// The bucket still lacks them.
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
	onVersion5(t, 3, 3, func(t *testing.T, b *testCluster) {
		b.expireUnshipped()
		for i := range 3 {
			b.loseDisk(i, time.Now())
			b.backfill()
			b.requireRestored(60)
		}
	})
}

func TestAReplicaFetchesExpiredSamplesThatTheBucketLacks(t *testing.T) {
	onVersion5(t, 3, 3, func(t *testing.T, b *testCluster) {
		b.missing("n1", "n3", b.expireUnshipped("n3"), 2)
		require.NoError(t, b.nodes[2].healer.round(t.Context()))
		b.requireCopies(series, 60)
	})
}

// n3 has uploaded its expired block and deleted it. The others have not uploaded theirs yet.
func TestExpiredSamplesAreNoDifferenceBetweenReplicas(t *testing.T) {
	onVersion5(t, 3, 3, func(t *testing.T, b *testCluster) {
		from, n3 := b.expireUnshipped("n3"), b.nodes[2].healer
		found, err := n3.Compare(t.Context(), Period{From: from.UnixMilli(), To: time.Now().UnixMilli()})
		require.NoError(t, err)
		require.Empty(t, found)
	})
}
