package repair

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// stubDigests is a Repair server whose Digests method is replaced by a function.
type stubDigests struct {
	peerpb.RepairServer
	digests func(*peerpb.DigestsRequest, grpc.ServerStreamingServer[peerpb.TenantDigest]) error
}

func (o stubDigests) Digests(r *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) error {
	return o.digests(r, stream)
}

// A malformed digest response does not prove that the samples were repaired, so the minutes that
// the store missed must stay queued for repair.
func TestAMalformedDigestIsNoAnswer(t *testing.T) {
	minute := testkit.Epoch.Add(-time.Hour).Unix() / 60
	for name, answer := range map[string]*peerpb.TenantDigest{
		"half":       {Minutes: []int64{minute, minute + 1}},
		"another":    {Minutes: []int64{minute, 1 << 50}, Samples: []uint64{1, 1}, Sums: []uint64{1, 1}},
		"descending": {Minutes: []int64{minute + 1, minute}, Samples: []uint64{1, 1}, Sums: []uint64{1, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Long(t)
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, 3)
				n2 := b.nodes[1]
				b.down["n3"] = true
				b.serve(b.nodes[0], stubDigests{digests: func(_ *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) error {
					return stream.Send(answer)
				}})
				b.missing("n2", "n2", time.Unix(minute*60, 0), 2)
				require.ErrorContains(t, n2.healer.round(t.Context()), "malformed")
				require.Equal(t, map[ring.Store]int{n2.Store: 2}, n2.missed.Stores())
			})
		})
	}
}

// lossyData is a store that records a loss of samples when a tenant is opened for reading.
type lossyData struct{ *tsdb.DB }

func (d lossyData) RepairQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	if err := d.Gaps().Declare(time.UnixMilli(mint), time.UnixMilli(maxt)); err != nil {
		return nil, err
	}
	return d.DB.RepairQuerier(key, mint, maxt)
}

// A digest response must list the time ranges in which the replica may have lost samples, even a
// loss that was discovered while the digest was computed.
func TestADigestHasTheGapsOfItsSamples(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n1, n2 := b.nodes[0], b.nodes[1]
		b.down["n3"] = true
		b.serve(n1, NewServer(b.State, lossyData{n1.DB}, n1.marks, n1.missed, n1.custodian.Kept))
		b.missing("n2", "n2", time.Now().Add(-time.Hour), 2)
		require.ErrorIs(t, n2.healer.round(t.Context()), errTooFewReplicas)
		require.NotEmpty(t, n2.missed.Stores())
	})
}

// n1's disk hangs while its connection stays open. n3 has the samples that n2 is missing.
func TestAMemberThatHangsHoldsUpNobody(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n1, n2 := b.nodes[0], b.nodes[1]
		asked := 0
		b.serve(n1, stubDigests{digests: func(_ *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) error {
			asked++
			<-stream.Context().Done()
			return stream.Context().Err()
		}})
		from := time.Now().Add(-5 * time.Hour).Truncate(time.Minute)
		for i := range series {
			b.write(i, from, 60, "n2")
			b.write(i, from.Add(3*time.Hour), 60, "n2")
		}
		b.missing("n2", "n2", from, 2)
		b.missing("n2", "n2", from.Add(3*time.Hour), 2) // n2 also misses a write in a second block time range
		n2.healer.recvTimeout = 5 * time.Second
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, n2.healer.round(ctx))
		b.requireCopies(series, 120)
		require.Equal(t, 1, asked, "it is not waited for again")
	})
}

// A comparison takes time, so in a cluster with high tenant churn some tenant is always deleted
// while it runs.
func TestATenantDeletedMeanwhileHoldsUpNobody(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2 := b.nodes[1]
		b.down["n3"] = true
		b.serve(b.nodes[0], stubDigests{digests: func(_ *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) error {
			b.Apply(&clusterpb.DeleteTenant{Id: "acme"})
			return stream.Send(&peerpb.TenantDigest{Error: tsdb.ErrUnknownTenant.Error()})
		}})
		b.missing("n2", "n2", time.Now().Add(-time.Hour), 1)
		require.NoError(t, n2.healer.round(t.Context()))
		require.Empty(t, n2.missed.Stores())
	})
}
