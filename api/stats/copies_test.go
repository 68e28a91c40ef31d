package stats

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// startMembers records statistics on each member of a cluster in which every member acknowledges 10
// samples per second and holds 300 series with three replicas.
func startMembers(t *testing.T, names ...string) (histories map[string]*History, kill map[string]func()) {
	t.Helper()
	cluster := statetest.New(t, time.Now, nil)
	healths := []*clusterpb.Health{}
	for _, name := range names {
		if name != "n1" {
			cluster.Join(name)
		}
		healths = append(healths, &clusterpb.Health{Report: &clusterpb.Report{Node: name}})
	}
	histories, kill = map[string]*History{}, map[string]func(){}
	conns, began := map[string]*grpc.ClientConn{}, time.Now()
	for _, name := range names {
		group := fanout.New(fanout.Config{
			Self: name, State: cluster.State, Health: func() []*clusterpb.Health { return healths },
			Dial: func(_ context.Context, node string) (*grpc.ClientConn, error) { return conns[node], nil },
		})
		h := New(Config{Members: group, Now: time.Now, Read: func() Reading {
			return Reading{Acknowledged: 10 * time.Since(began).Seconds(), Series: 300, Copies: 3}
		}})
		server := grpc.NewServer()
		group.Register(server)
		conn := apitest.Serve(t, server)
		ctx, cancel := context.WithCancel(t.Context())
		histories[name], conns[name], kill[name] = h, conn, func() { cancel(); server.Stop() }
		ended := make(chan error, 1)
		time.AfterFunc(time.Millisecond, func() { ended <- h.Run(ctx) })
		t.Cleanup(func() { kill[name](); require.NoError(t, <-ended) })
	}
	return histories, kill
}

func TestThePastStaysWhileMembersAreDown(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		histories, kill := startMembers(t, "n1", "n2", "n3", "n4", "n5")
		time.Sleep(3*Step + 9*time.Second)
		before := histories["n1"].Answer(t.Context(), time.Time{}, false)
		require.Len(t, before.Cluster.Samples, 3)
		require.InDelta(t, 50, before.Cluster.Samples[2], .01)

		kill["n3"]()
		kill["n4"]()
		time.Sleep(Step)
		require.Len(t, histories["n1"].Answer(t.Context(), time.Time{}, false).Cluster.Samples, 4, "the answer does not wait for them")
		time.Sleep(3 * Step)
		for _, asked := range []string{"n1", "n2", "n5"} {
			a := histories[asked].Answer(t.Context(), time.Time{}, true)
			require.Equal(t, []string{"n3", "n4"}, a.Missing)
			same(t, append(before.Cluster.Samples[:3:3], 30, 30, 30, 30), a.Cluster.Samples)
			same(t, List{500, 500, 500, 500, 500, 500, 500}, a.Cluster.Series) // the other replicas still have the series of the stopped members
			same(t, List{300, 300, 300, unknown, unknown, unknown, unknown}, a.Nodes["n3"].Series)

			a = histories[asked].Answer(t.Context(), time.UnixMilli(a.EndMS-1), false)
			same(t, List{500}, a.Cluster.Series)
			same(t, List{30}, a.Cluster.Samples)
		}
	})
}

func TestARestartLeavesNoDipInTheSeries(t *testing.T) {
	const end = 1000
	a := merge([]fanout.Response[Points]{
		{Node: "n1", Body: pointsOf(end, 5, 5, 5)},
		{Node: "n2", Body: pointsOf(end, 5, unknown, 6)},
	}, 0, end, false, nil)
	same(t, List{10, 10, 11}, a.Cluster.Series)
}
