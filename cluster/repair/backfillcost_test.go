package repair

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestAWokenBackfillerDoesNotWaitForItsInterval(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.writeMinute(inClosedWindow())
		b.loseDisk(1, time.Now())
		b.assign()
		n2 := b.nodes[1]
		n2.copier.cfg.Every = 24 * time.Hour
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { _ = n2.copier.Run(ctx) })
		defer running.Wait()
		defer stop()
		n2.copier.Wake()
		testkit.Until(t, "n2 counts as a copy", func() bool { return b.tolerance() == 1 })
	})
}

// n2 receives a second copy assignment after it has fetched the newer of two windows.
func TestANewAssignmentJoinsTheRunningBackfill(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.writeMinute(inClosedWindow())
		b.writeMinute(inClosedWindow().Add(2 * time.Hour))
		b.loseDisk(1, time.Now())
		n2, now := b.nodes[1], time.Now().UnixMilli()
		half := coverage.NewPlanner(b.State(), now).Assign(b.State().Ring(state.DefaultRing))
		half.Epochs = half.GetEpochs()[:len(half.GetEpochs())/2]
		b.ApplyAt(now, half)
		n2.copier.cfg.Data = afterBlocks{n2.DB, b.assign}
		require.NoError(t, b.pass(n2))
		require.Len(t, n2.healer.assigned(b.State()), 2)
		b.copyEpochs()
		b.requireRestored(120)
		require.Len(t, b.blocks(n2), 3, "the older window is fetched once for both assignments")
	})
}

// The samples are older than the cluster's recorded creation time, and span two windows.
func TestWindowsBeforeTheCreationOfTheClusterAreComparedTogether(t *testing.T) {
	for _, tooLarge := range []bool{false, true} {
		onCopies(t, func(t *testing.T, b *testCluster) {
			old := inClosedWindow().Add(-3 * 24 * time.Hour)
			b.writeMinute(old)
			b.writeMinute(old.Add(2 * time.Hour))
			leaving, requests := b.nodes[2], atomic.Int64{}
			server := b.server(leaving)
			b.serve(leaving, stubDigests{server, func(r *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) error {
				requests.Add(1)
				if in := r.GetTimes()[0]; tooLarge && in.GetMaxTime()-in.GetMinTime() > (2*time.Hour).Milliseconds() {
					<-stream.Context().Done()
				}
				return server.Digests(r, stream)
			}})
			n4 := b.join("n4")
			b.remove(leaving)
			require.EqualValues(t, series*120, b.storedSamples(n4))
			require.Len(t, b.blocks(n4), 2)
			require.Equal(t, tooLarge, requests.Load() > 100, "%d requests", requests.Load())
		})
	}
}
