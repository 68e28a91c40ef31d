package store

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/infopb"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// testServer serves the StoreAPI of one node, with a committed control state, a real TSDB per
// tenant and a real gRPC connection.
type testServer struct {
	*apitest.Cluster
	*apitest.Node
	t     testing.TB
	store storepb.StoreClient
	info  infopb.InfoClient
}

func newTestServer(t testing.TB, change ...func(*Config, *Data)) *testServer {
	t.Helper()
	b := &testServer{t: t, Cluster: apitest.New(t, time.Now, 1)}
	b.Node = b.Start("n1", tsdb.Config{})

	cfg := Config{Node: "n1", State: b.State}
	var data Data = b.DB
	for _, f := range change {
		f(&cfg, &data)
	}
	b.serve(New(cfg, data, nil, nil))
	return b
}

// serve starts the server and connects the test's clients to it.
func (b *testServer) serve(s *Server, opts ...grpc.ServerOption) {
	srv := NewServer(opts...)
	s.Register(srv)
	b.Serve(srv, grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	b.store, b.info = storepb.NewStoreClient(b.Conn()), infopb.NewInfoClient(b.Conn())
}

type sample struct {
	t int64
	v float64
}

// point is a series and its samples, as input for a test write.
type point struct {
	labels  labels.Labels
	samples []sample
	// histograms, if set, is written instead of the float samples. The histograms start
	// at time 0 and are one second apart.
	histograms []*histogram.Histogram
	floats     []*histogram.FloatHistogram
}

func at(ls labels.Labels, ts ...int64) point {
	p := point{labels: ls}
	for _, t := range ts {
		p.samples = append(p.samples, sample{t, float64(t)})
	}
	return p
}

func (b *testServer) write(key tsdb.Key, points ...point) {
	b.t.Helper()
	all := make([]apitest.Series, len(points))
	for i, p := range points {
		s := &all[i]
		s.Labels = p.labels
		for _, f := range p.samples {
			s.Samples = append(s.Samples, apitest.Sample{T: f.t, V: f.v})
		}
		for k, h := range p.histograms {
			s.Samples = append(s.Samples, apitest.Sample{T: int64(k) * 1000, H: h})
		}
		for k, fh := range p.floats {
			s.Samples = append(s.Samples, apitest.Sample{T: int64(k) * 1000, FH: fh})
		}
	}
	b.Write(key, all...)
}

// tb is the subset of methods that the helpers need from both *testing.T and *rapid.T.
type tb interface {
	require.TestingT
	Helper()
}

// got holds everything that a Series call streamed.
type got struct {
	series   []*storepb.Series // series as received; a long series that was split across messages appears several times
	messages []int             // number of series in each message
	warnings []string
}

func (b *testServer) series(ctx context.Context, req *storepb.SeriesRequest, opts ...grpc.CallOption) (got, error) {
	b.t.Helper()
	stream, err := b.store.Series(ctx, req, opts...)
	require.NoError(b.t, err)
	var out got
	for {
		resp, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return out, nil
		}
		if err != nil {
			return out, err
		}
		switch r := resp.Result.(type) {
		case *storepb.SeriesResponse_Series:
			out.series, out.messages = append(out.series, r.Series), append(out.messages, 1)
		case *storepb.SeriesResponse_Batch:
			out.series, out.messages = append(out.series, r.Batch.Series...), append(out.messages, len(r.Batch.Series))
		case *storepb.SeriesResponse_Warning:
			out.warnings = append(out.warnings, r.Warning)
		}
	}
}

func (b *testServer) mustSeries(req *storepb.SeriesRequest, opts ...grpc.CallOption) got {
	b.t.Helper()
	out, err := b.series(b.t.Context(), req, opts...)
	require.NoError(b.t, err)
	return out
}

// lines formats each series as a line such as {a="1"} 10=10 20=20.
func (g got) lines(t tb) []string {
	t.Helper()
	var out []string
	for _, s := range g.series {
		line := labelsOf(s.Labels).String()
		for _, c := range s.Chunks {
			for _, p := range samplesOf(t, c) {
				line += fmt.Sprintf(" %d=%g", p.t, p.v)
			}
		}
		out = append(out, line)
	}
	return out
}

func labelsOf(in []*storepb.Label) labels.Labels {
	b := labels.NewScratchBuilder(len(in))
	for _, l := range in {
		b.Add(l.Name, l.Value)
	}
	return b.Labels()
}

// samplesOf decodes a chunk as a Querier does, and checks its hash.
func samplesOf(t tb, c *storepb.AggrChunk) []sample {
	t.Helper()
	require.Equal(t, xxhash.Sum64(c.Raw.Data), c.Raw.Hash, "hash of %s", hex.EncodeToString(c.Raw.Data))
	chk, err := chunkenc.FromData(chunkenc.Encoding(c.Raw.Type+1), c.Raw.Data)
	require.NoError(t, err)
	var out []sample
	it := chk.Iterator(nil)
	for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
		switch kind {
		case chunkenc.ValFloat:
			ts, v := it.At()
			out = append(out, sample{ts, v})
		default:
			ts, h := it.AtFloatHistogram(nil)
			out = append(out, sample{ts, h.Count})
		}
	}
	require.NoError(t, it.Err())
	require.Equal(t, c.MinTime, out[0].t)
	require.Equal(t, c.MaxTime, out[len(out)-1].t)
	return out
}

func matcher(typ storepb.LabelMatcher_Type, name, value string) *storepb.LabelMatcher {
	return &storepb.LabelMatcher{Type: typ, Name: name, Value: value}
}

func eq(name, value string) *storepb.LabelMatcher {
	return matcher(storepb.LabelMatcher_EQ, name, value)
}

func named() []*storepb.LabelMatcher {
	return []*storepb.LabelMatcher{matcher(storepb.LabelMatcher_NEQ, "__name__", "")}
}

func everything(ms ...*storepb.LabelMatcher) *storepb.SeriesRequest {
	return &storepb.SeriesRequest{MinTime: math.MinInt64, MaxTime: math.MaxInt64, Matchers: slices.Concat(named(), ms)}
}
