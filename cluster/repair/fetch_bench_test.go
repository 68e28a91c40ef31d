package repair

import (
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// BenchmarkBackfill copies one block of a lost store from two identical replicas. The reported CPU
// time covers all three nodes, without TLS. The unit "copy" is the size of these samples on one
// replica.
func BenchmarkBackfill(b *testing.B) {
	const series, steps = 10_000, 480
	c := newTestCluster(b, 3)
	from := time.Now().Add(-4 * time.Hour).Truncate(2 * time.Hour)
	sources := []*testNode{c.nodes[0], c.nodes[2]}
	var sent traffic
	for _, p := range sources {
		scrape(p, c.key, from, series, steps)
		require.NoError(b, p.DB.Cut(b.Context(), c.key))
		c.serve(p, c.server(p), grpc.StatsHandler(&sent))
	}
	blocks, err := tsdb.BlocksIn(sources[0].DB.Path(c.key))
	require.NoError(b, err)
	c.loseDisk(1, time.Now())
	c.assign()
	for _, part := range []struct {
		name           string
		first, minutes int64
	}{{"window", 0, 120}, {"parts of chunks", 25, 10}} {
		b.Run(part.name, func(b *testing.B) {
			mint := from.UnixMilli() + part.first*60_000
			began, samples := usedCPU(b), float64(series*steps*part.minutes/120)
			sent.bytes.Store(0)
			for b.Loop() {
				c.nodes[1] = c.open("n2", b.TempDir())
				window := ring.Period{Begin: mint, End: mint + part.minutes*60_000 - 1}
				faults, err := c.nodes[1].copier.fetchFromHolders(b.Context(), c.State(), window, map[string]bool{}, func(_ tsdb.Key, s *ring.Span) []ring.Period {
					if s.Assigned(c.nodes[1].Store) == 0 {
						return nil
					}
					return []ring.Period{window}
				})
				require.NoError(b, err)
				require.Empty(b, faults)
			}
			b.ReportMetric(float64(usedCPU(b)-began)/float64(b.N)/samples, "CPU-ns/sample")
			copied, oneCopy := c.blocks(c.nodes[1]), sizeOf(b, blocks)*samples/series/steps
			require.EqualValues(b, samples, copied[0].Stats.NumSamples)
			b.ReportMetric(float64(sent.bytes.Load())/float64(b.N)/oneCopy, "copies-sent")
			b.ReportMetric(sizeOf(b, copied)/oneCopy, "copies-stored")
		})
	}
}

// scrape writes counters with one sample every 15s. Every call writes the same samples.
func scrape(p *testNode, key tsdb.Key, from time.Time, series, steps int) {
	r := rand.New(rand.NewPCG(1, 1))
	all := make([]apitest.Series, series)
	for i := range all {
		all[i] = apitest.Series{Samples: make([]apitest.Sample, 1), Labels: labels.FromStrings(
			"__name__", fmt.Sprintf("http_requests_%d_total", i%200), "i", fmt.Sprint(i%1000/200), "job", "api", "namespace", "production",
			"instance", fmt.Sprintf("10.0.0.%d:9100", i/1000), "pod", fmt.Sprintf("api-7d9f8b6c5-%05d", i/1000))}
	}
	for step := range steps {
		for i := range all {
			s := &all[i].Samples[0]
			s.T, s.V = from.UnixMilli()+int64(step*15_000+i%15_000), s.V+float64(r.IntN(100))
		}
		p.Append(key, all...)
	}
}

func sizeOf(t testing.TB, blocks []blockdir.Block) (bytes float64) {
	for _, b := range blocks {
		require.NoError(t, filepath.Walk(b.Dir, func(_ string, f fs.FileInfo, err error) error {
			if err == nil && !f.IsDir() {
				bytes += float64(f.Size())
			}
			return err
		}))
	}
	return bytes
}

// usedCPU returns the CPU time of this process. A fetch is throttled, so its wall-clock duration is
// not a useful measure.
func usedCPU(b *testing.B) time.Duration {
	var u syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &u))
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// traffic counts the bytes of a gRPC server's requests and responses.
type traffic struct{ bytes atomic.Int64 }

func (t *traffic) HandleRPC(_ context.Context, s stats.RPCStats) {
	switch s := s.(type) {
	case *stats.InPayload:
		t.bytes.Add(int64(s.WireLength))
	case *stats.OutPayload:
		t.bytes.Add(int64(s.WireLength))
	}
}

func (*traffic) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (*traffic) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (*traffic) HandleConn(context.Context, stats.ConnStats)                       {}
