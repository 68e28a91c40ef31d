package prom

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// addHostileBlock gives a member a block with the series of randomFoldedQuery.
func (m *member) addHostileBlock(key tsdb.Key, isPacked bool) {
	t, rnd := m.cluster.t, rand.New(rand.NewPCG(1, 0))
	require.NoError(t, m.DB.AddBlock(key, func(dir string) (promtsdb.BlockMeta, error) {
		w, err := blockdir.NewWriterOf(dir, isPacked, 1<<20)
		require.NoError(t, err)
		defer w.Close()
		for k, name := range []string{"odd", "plain"} {
			for i := range 20 {
				var samples []chunks.Sample
				for _, s := range hostileSamples(rnd, []float64{math.NaN(), math.Inf(1), math.Copysign(0, -1)}[3*k:]) {
					samples = append(samples, floatAt{chunks.GenerateSamples(int(s.t), 1)[0], s.v})
				}
				ls := labels.FromStrings("__name__", name, "i", fmt.Sprintf("%02d", i), "job", fmt.Sprint(i%4))
				metas, err := storage.ExpandChunks(storage.NewSeriesToChunkEncoder(storage.NewListSeries(ls, samples)).Iterator(nil))
				require.NoError(t, err)
				require.NoError(t, w.Add(ls, metas))
			}
		}
		return w.Finish(t.Context())
	}))
}

// floatAt replaces the value of a sample.
type floatAt struct {
	chunks.Sample
	value float64
}

func (s floatAt) F() float64 { return s.value }

func TestQueriesOfPackedAndPlainReplicasAreEqual(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var clusters []*testCluster
		for packedMembers := range 4 {
			b := newTestCluster(t, 3, 3, func(c *Config) { c.FoldsAll, c.FoldsOnMembers = true, c.Self != "n1" })
			key := b.AddTenant("a")
			for i, m := range b.members {
				m.addHostileBlock(key, i < packedMembers)
			}
			clusters = append(clusters, b)
		}
		rnd := rand.New(rand.NewPCG(2, 0))
		for round := range 80 {
			if round == 50 {
				for _, b := range clusters {
					b.deleteSeries("job", "1", 70*time.Minute, 20*time.Minute)
				}
			}
			path, form, _ := randomFoldedQuery(rnd)
			if round%8 == 0 {
				path, form = "query", instant(fmt.Sprintf("odd[%dm] offset %dm", 1+rnd.IntN(60), rnd.IntN(99)))
			}
			asked := rnd.IntN(3)
			want := ask(t, clusters[0].members[asked].api.Tenant("a"), path, form)
			for _, b := range clusters[1:] {
				got := ask(t, b.members[asked].api.Tenant("a"), path, form)
				require.Equal(t, string(want.Data), string(got.Data), form)
				require.Equal(t, want.complete, got.complete, form)
			}
		}
	})
}

// spanRequests records whether selects accept spans.
type spanRequests struct {
	*read.Reader
	last *bool
}

func (s spanRequests) Select(req *peerpb.SelectRequest, stream grpc.ServerStreamingServer[peerpb.SelectResponse]) error {
	*s.last = req.Spans
	return s.Reader.Select(req, stream)
}

func TestOnlyPromQLAsksForSpans(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, r := newRuleReads(t)
		var hasSpans bool
		b.members[1].serve(spanRequests{b.members[1].reader, &hasSpans})
		b.members[0].query("a", "m").requireComplete(t)
		require.True(t, hasSpans)
		firstStored(t, r, "m")
		require.False(t, hasSpans)
	})
}
