package repair

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

// dropOnN3 writes a minute of samples that n3 lacks, as if it had dropped them, and records a drop
// that ends the given time after them. The other nodes report whether the bucket has their samples.
func (b *testCluster) dropOnN3(after time.Duration, discarded bool, inBucket *bool) (from time.Time) {
	from = time.Now().Add(-time.Minute)
	b.writeMinute(from, "n3")
	time.Sleep(7 * time.Hour)
	drops := &clusterpb.Drops{BeforeMs: from.Add(after).UnixMilli()}
	if discarded {
		drops.DiscardedBeforeMs = drops.BeforeMs
	}
	b.ApplyAt(time.Now().UnixMilli(), &clusterpb.DropBlocks{Tenants: []*clusterpb.TenantDrops{{Tenant: b.key.Tenant, Incarnation: b.key.Incarnation, Drops: drops}}})
	for _, p := range b.nodes {
		b.serve(p, b.server(p).WithBucket(func(tsdb.Key, int64, int64) string { return map[bool]string{true: "bucket"}[*inBucket] }))
	}
	return from
}

// The replicas' blocks may end at different times, so a drop may end within a window.
func TestDroppedSamplesAreNoDifferenceBetweenReplicas(t *testing.T) {
	for _, after := range []time.Duration{2 * time.Minute, 3 * time.Hour} {
		withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
			from := b.dropOnN3(after, false, new(false))
			found, err := b.nodes[2].healer.Compare(t.Context(), Period{From: from.UnixMilli(), To: time.Now().UnixMilli()})
			require.NoError(t, err)
			require.Empty(t, found)
			for range 10 {
				for _, p := range b.nodes {
					require.NoError(t, p.healer.checkWindows(t.Context()))
					require.Empty(t, p.missed.Stores())
				}
			}
		})
	}
}

func TestARepairFetchesDroppedTimesOnlyIfTheBucketLacksThem(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		inBucket, n3 := true, b.nodes[2]
		from := b.dropOnN3(3*time.Hour, false, &inBucket)
		b.missing("n1", "n3", from, 2)
		require.NoError(t, n3.healer.round(t.Context()))
		require.Empty(t, b.samples(n3))
		require.Empty(t, b.nodes[0].missed.Stores(), "the repair has ended")

		inBucket = false
		b.missing("n1", "n3", from, 2)
		require.NoError(t, n3.healer.round(t.Context()))
		b.requireCopies(series, 60)
	})
}

func TestABackfillCopiesDroppedTimesOnlyIfTheyAwaitTheirUpload(t *testing.T) {
	for name, c := range map[string]struct{ discarded, inBucket, copied bool }{
		"in the bucket": {inBucket: true}, "no bucket": {discarded: true}, "not uploaded": {copied: true},
	} {
		t.Run(name, func(t *testing.T) {
			withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
				b.dropOnN3(3*time.Hour, c.discarded, &c.inBucket)
				b.loseDisk(2, time.Now())
				b.copyEpochs()
				require.Equal(t, c.copied, len(b.samples(b.nodes[2])) > 0)
				require.Empty(t, b.status().Findings)
			})
		})
	}
}
