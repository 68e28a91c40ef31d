package repair

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// beforeDigest is a server stream that calls a function before it sends each digest.
type beforeDigest struct {
	grpc.ServerStreamingServer[peerpb.TenantDigest]
	call func(*peerpb.TenantDigest)
}

func (s beforeDigest) Send(d *peerpb.TenantDigest) error {
	s.call(d)
	return s.ServerStreamingServer.Send(d)
}

// n3 has a recorded loss of samples, but its copied data counts as complete because it has fetched
// that time range again. n3 then loses a block in that range, between the moment when the store that
// replaces n3 compares the block and the moment when that store fetches it.
func TestALossInsideAnOlderGapOfASourceEndsAFetch(t *testing.T) {
	withCopiedEpochs(t, 2, 1, func(t *testing.T, b *testCluster) {
		written := time.Now()
		b.writeMinute(written)
		time.Sleep(30 * time.Minute)
		n3 := b.join("n3")
		b.settle(time.Now().UnixMilli())
		require.NoError(t, n3.DB.Gaps().Declare(written, time.Now()))
		b.repair()
		b.acceptLoss()
		n1, n2 := b.nodes[0], b.nodes[1]
		b.beginRemoval(n2)
		b.empty(n2, false)
		b.assign()
		b.endsWithAllSamples(n2)

		var once sync.Once
		server := b.server(n3)
		b.serve(n3, stubDigests{server, func(r *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) error {
			return server.Digests(r, beforeDigest{stream, func(d *peerpb.TenantDigest) {
				if len(d.GetMinutes()) > 0 && !d.GetOfChunks() { // the last comparison before the fetch
					once.Do(func() { b.damage(n3) })
				}
			}})
		}})
		b.beginRemoval(n3)
		b.empty(n3, false)
		b.assign()
		err := b.pass(n1)
		require.Less(t, len(b.visible()), series, "samples are lost")
		require.Greater(t, b.status().Of(health.Lost)[0].Period.End, written.Add(time.Minute).UnixMilli(), "their time is named")
		require.ErrorIs(t, err, errLostAfterCompare)
	})
}
