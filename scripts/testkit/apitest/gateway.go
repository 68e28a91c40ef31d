package apitest

import (
	"cmp"
	"context"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/proto/field"
	"github.com/muster-metrics/muster/proto/infopb"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// Gateway is a StoreAPI server that selects blocks and series by the rules of a Thanos Store
// Gateway. It sends each block's series separately and unsorted, alternating single and batched
// messages.
type Gateway struct {
	storepb.UnimplementedStoreServer
	infopb.UnimplementedInfoServer
	Address string
	Stop    func()
	// InfoCalls counts the calls of the Info service.
	InfoCalls atomic.Int64

	t      testing.TB
	mu     sync.Mutex
	blocks []Block
	flags  Flags
	fault  func(context.Context) (warning string, err error)
}

// Flags holds a gateway's --min-time, --max-time and --store.limits.request-series. 0 is the default.
type Flags struct {
	MinTime, MaxTime int64
	MaxSeries        int
}

func (f Flags) limit(mint, maxt int64) (int64, int64) {
	return max(mint, cmp.Or(f.MinTime, math.MinInt64)), min(maxt, cmp.Or(f.MaxTime, math.MaxInt64))
}

// NewGateway serves blocks until the test ends.
func NewGateway(t testing.TB, blocks ...Block) *Gateway {
	t.Helper()
	l := testkit.Listen(t)
	g := &Gateway{Address: l.Addr().String(), t: t, blocks: blocks}
	g.serve(l)
	return g
}

func (g *Gateway) serve(l net.Listener) {
	srv := grpc.NewServer(grpc.MaxRecvMsgSize(math.MaxInt32))
	storepb.RegisterStoreServer(srv, g)
	infopb.RegisterInfoServer(srv, g)
	grpc_health_v1.RegisterHealthServer(srv, health.NewServer())
	go func() { _ = srv.Serve(l) }()
	g.Stop = func() { srv.Stop(); _ = l.Close() }
	g.t.Cleanup(g.Stop)
}

// Restart closes all connections, and listens again with other flags.
func (g *Gateway) Restart(f Flags) {
	g.Stop()
	l, err := network.Listen(g.t.Context(), "tcp", g.Address)
	require.NoError(g.t, err)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.flags = f
	g.serve(l)
}

// SetBlocks replaces the gateway's blocks, like a synchronization with the bucket.
func (g *Gateway) SetBlocks(blocks ...Block) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.blocks = blocks
}

// Blocks returns the blocks that the gateway has loaded.
func (g *Gateway) Blocks() []Block {
	g.mu.Lock()
	defer g.mu.Unlock()
	from, to := g.flags.limit(math.MinInt64, math.MaxInt64)
	return slices.DeleteFunc(slices.Clone(g.blocks), func(b Block) bool { mint, maxt := b.span(); return maxt+1 < from || mint > to })
}

func (g *Gateway) currentFlags() Flags {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.flags
}

// SetFault makes each read that finds data end with the warning or the error that f returns.
func (g *Gateway) SetFault(f func(context.Context) (warning string, err error)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.fault = f
}

func (g *Gateway) fail(ctx context.Context) (warnings []string, err error) {
	g.mu.Lock()
	f := g.fault
	g.mu.Unlock()
	if f == nil {
		return nil, nil
	}
	warning, err := f(ctx)
	if warning != "" {
		warnings = []string{warning}
	}
	return warnings, err
}

// Info implements infopb.InfoServer.
func (g *Gateway) Info(context.Context, *infopb.InfoRequest) (*infopb.InfoResponse, error) {
	g.InfoCalls.Add(1)
	out := &infopb.StoreInfo{MinTime: math.MaxInt64, MaxTime: math.MinInt64}
	for _, b := range g.Blocks() {
		mint, maxt := b.span()
		out.MinTime, out.MaxTime = g.currentFlags().limit(min(out.MinTime, mint), max(out.MaxTime, maxt+1))
	}
	return &infopb.InfoResponse{ComponentType: "store", Store: out}, nil
}

func labelsPB(ls labels.Labels) (out []*storepb.Label) {
	ls.Range(func(l labels.Label) { out = append(out, &storepb.Label{Name: l.Name, Value: l.Value}) })
	return out
}

// compile returns a function that reports whether labels match all matchers.
func compile(ms []*storepb.LabelMatcher) func(labels.Labels) bool {
	var all labels.Selector
	for _, m := range ms {
		all = append(all, labels.MustNewMatcher(labels.MatchType(m.Type), m.Name, m.Value))
	}
	return all.Matches
}

// find returns the series that a request selects, and a hint that lists the blocks that it reads. Without a
// matcher on a series label, a request for labels selects whole blocks, and any other selects nothing.
func (g *Gateway) find(req *storepb.SeriesRequest, forLabels bool) (found []BlockSeries, queried *anypb.Any) {
	var blockMatchers []*storepb.LabelMatcher
	_ = field.Each(req.GetHints().GetValue(), func(_ field.Number, _ uint64, body []byte) error {
		m := &storepb.LabelMatcher{}
		blockMatchers = append(blockMatchers, m)
		return m.UnmarshalVT(body)
	})
	selects, matches, queried := compile(blockMatchers), compile(req.Matchers), &anypb.Any{}
	for _, b := range g.Blocks() {
		mint, maxt := b.span()
		id := labels.NewBuilder(b.External).Set("__block_id", b.ID.String()).Labels()
		if mint > req.MaxTime || maxt < req.MinTime || req.MinTime > req.MaxTime || b.Downsampled && !forLabels || !selects(id) {
			continue
		}
		queried.Value = field.AppendBytes(queried.Value, 1, field.AppendBytes(nil, 1, b.ID.String()))
		inner := slices.ContainsFunc(req.Matchers, func(m *storepb.LabelMatcher) bool { return !b.External.Has(m.Name) })
		for _, s := range b.Series {
			all := labels.NewBuilder(s.Labels)
			b.External.Range(func(l labels.Label) { all.Set(l.Name, l.Value) })
			inRange := s.Chunk.MinTime <= req.MaxTime && s.Chunk.MaxTime >= req.MinTime
			if matches(all.Labels()) && (inner && inRange || !inner && forLabels) {
				found = append(found, BlockSeries{all.Del(req.WithoutReplicaLabels...).Labels(), s.Chunk})
			}
		}
	}
	return found, queried
}

// Series implements storepb.StoreServer.
func (g *Gateway) Series(req *storepb.SeriesRequest, stream grpc.ServerStreamingServer[storepb.SeriesResponse]) error {
	warnings, err := g.fail(stream.Context())
	if err != nil {
		return err
	}
	flags := g.currentFlags()
	req.MinTime, req.MaxTime = flags.limit(req.MinTime, req.MaxTime)
	found, _ := g.find(req, false)
	if flags.MaxSeries > 0 && len(found) > flags.MaxSeries {
		return status.Errorf(codes.ResourceExhausted, "exceeded series limit: limit %d violated (got %d)", flags.MaxSeries, len(found))
	}
	var out []*storepb.SeriesResponse
	for i, s := range found {
		one := &storepb.Series{Labels: labelsPB(s.Labels)}
		if c := s.Chunk; !req.SkipChunks {
			one.Chunks = []*storepb.AggrChunk{{MinTime: c.MinTime, MaxTime: c.MaxTime, Raw: &storepb.Chunk{Type: storepb.Chunk_Encoding(c.Chunk.Encoding() - 1), Data: c.Chunk.Bytes()}}}
		}
		resp := &storepb.SeriesResponse{Result: &storepb.SeriesResponse_Series{Series: one}}
		if i%2 == 1 {
			resp.Result = &storepb.SeriesResponse_Batch{Batch: &storepb.SeriesBatch{Series: []*storepb.Series{one}}}
		}
		out = append(out, resp)
	}
	for _, w := range warnings {
		out = append(out, &storepb.SeriesResponse{Result: &storepb.SeriesResponse_Warning{Warning: w}})
	}
	for _, resp := range out {
		if err := stream.Send(resp); err != nil {
			return err
		}
	}
	return nil
}

// LabelNames implements storepb.StoreServer.
func (g *Gateway) LabelNames(ctx context.Context, req *storepb.LabelNamesRequest) (out *storepb.LabelNamesResponse, err error) {
	out = &storepb.LabelNamesResponse{}
	found, _ := g.find(&storepb.SeriesRequest{MinTime: req.Start, MaxTime: req.End, Matchers: req.Matchers, Hints: req.Hints}, true)
	for _, s := range found {
		s.Labels.Range(func(l labels.Label) { out.Names = append(out.Names, l.Name) })
	}
	out.Warnings, err = g.fail(ctx)
	return out, err
}

// LabelValues implements storepb.StoreServer.
func (g *Gateway) LabelValues(ctx context.Context, req *storepb.LabelValuesRequest) (out *storepb.LabelValuesResponse, err error) {
	found, queried := g.find(&storepb.SeriesRequest{MinTime: req.Start, MaxTime: req.End, Matchers: req.Matchers, Hints: req.Hints}, true)
	out = &storepb.LabelValuesResponse{Hints: queried}
	for _, s := range found {
		if s.Labels.Has(req.Label) {
			out.Values = append(out.Values, s.Labels.Get(req.Label))
		}
	}
	if len(out.Values) > 0 {
		out.Warnings, err = g.fail(ctx)
	}
	return out, err
}
