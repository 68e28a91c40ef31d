package repair

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestWritesOfAnUnreachableCoordinatorAreRepairedOncePerChange(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n1, h, from := b.nodes[0], b.nodes[1].healer, time.Now().Add(-time.Hour).Truncate(time.Minute)
		h.cfg.Health = func() []*clusterpb.Health {
			all := b.health()
			s := all[0].Report.MissedStores[0]
			s.MinTime, s.MaxTime = from.UnixMilli(), from.Add(time.Minute).UnixMilli()
			s.WrittenFrom, s.WrittenTo = n1.missed.written.Begin, n1.missed.written.End
			all[1].Report.SelfCheck = &clusterpb.SelfCheck{FaultyLinks: []*clusterpb.Link{{Node: "n1", Broken: true, Error: "timeout"}}}
			return all
		}
		dials := map[string]int{}
		h.cfg.Dial = func(ctx context.Context, node string) (*grpc.ClientConn, error) {
			dials[node]++
			return b.dial(ctx, node)
		}
		for changes := 1; changes <= 2; changes++ {
			b.write(changes, from, 10, "n2")
			b.missing("n1", "n2", from, 1)
			for range 5 {
				require.NoError(t, h.round(t.Context()))
				require.NoError(t, h.fetchSummarized(t.Context()))
				time.Sleep(time.Second)
			}
			b.requireCopies(changes, 10)
			require.Equal(t, map[string]int{"n3": changes}, dials)
		}
		h.cfg.Health = b.health
		require.NotEmpty(t, n1.missed.Stores())
		require.NoError(t, h.round(t.Context()))
		require.Empty(t, n1.missed.Stores())
	})
}

func TestAStoreWithAnOlderControlStateAcknowledgesNoList(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n1, h, applied := b.nodes[0], b.nodes[1].healer, b.State().Revision()+1
		h.cfg.Health = func() []*clusterpb.Health {
			all := b.health()
			all[0].Report.Applied = applied
			return all
		}
		b.missing("n1", "n2", time.Now().Add(-time.Hour), 1)
		require.NoError(t, h.round(t.Context()))
		require.NotEmpty(t, n1.missed.Stores())

		b.AddTenant("other")
		require.NoError(t, h.round(t.Context()))
		require.Empty(t, n1.missed.Stores())
	})
}
