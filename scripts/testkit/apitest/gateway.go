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
	"time"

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
// Gateway. It sends each chunk separately and unsorted, alternating single and batched
// messages. TestGatewayContract compares it with Thanos.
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

// Flags holds the flags of `thanos store`. 0 is the default.
type Flags struct {
	MinTime, MaxTime      int64         // --min-time and --max-time
	MaxSeries, MaxSamples int           // --store.limits.request-series and --store.limits.request-samples
	MarkDelay             time.Duration // --ignore-deletion-marks-delay
}

// excludes reports whether the time flags keep a block from being loaded.
func (f Flags) excludes(b Block) bool {
	from, to := f.limit(math.MinInt64, math.MaxInt64)
	mint, maxt := b.span()
	return maxt+1 < from || mint > to
}

// checkLimits returns an error if a request reads too much. A series counts once for each block.
func (f Flags) checkLimits(series, chunks int) error {
	const text, samplesPerChunk = "exceeded %s limit: limit %d violated (got %d)", 120
	switch maxChunks := f.MaxSamples / samplesPerChunk; {
	case f.MaxSeries > 0 && series > f.MaxSeries:
		return status.Errorf(codes.ResourceExhausted, text, "series", f.MaxSeries, series)
	case maxChunks > 0 && chunks > maxChunks:
		return status.Errorf(codes.ResourceExhausted, text, "chunks", maxChunks, chunks)
	}
	return nil
}

func (f Flags) limit(mint, maxt int64) (int64, int64) {
	return max(mint, cmp.Or(f.MinTime, math.MinInt64)), min(maxt, cmp.Or(f.MaxTime, math.MaxInt64))
}

// NewGateway serves blocks until the test ends.
func NewGateway(t testing.TB, blocks ...Block) *Gateway {
	t.Helper()
	return NewGatewayOn(t, testkit.Listen(t), blocks...)
}

// NewGatewayOn is like NewGateway, but uses the given listener.
func NewGatewayOn(t testing.TB, l net.Listener, blocks ...Block) *Gateway {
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
	return slices.DeleteFunc(slices.Clone(g.blocks), g.flags.excludes)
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
	blocks, last := g.Blocks(), map[string]*infopb.TSDBInfo{}
	slices.SortFunc(blocks, func(a, b Block) int { x, _ := a.span(); y, _ := b.span(); return cmp.Compare(x, y) })
	for _, b := range blocks {
		mint, maxt := b.span()
		out.MinTime, out.MaxTime = g.currentFlags().limit(min(out.MinTime, mint), max(out.MaxTime, maxt+1))
		stream := b.External.String()
		if last[stream] == nil || mint > last[stream].MaxTime {
			last[stream] = &infopb.TSDBInfo{Labels: &storepb.LabelSet{Labels: labelsPB(b.External)}, MinTime: mint}
			out.TsdbInfos = append(out.TsdbInfos, last[stream])
		}
		last[stream].MaxTime = maxt + 1 // as in Thanos, a nested block shortens the range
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

// selectBlocks returns the blocks that a request selects by time, hints and external labels.
func (g *Gateway) selectBlocks(req *storepb.SeriesRequest) []Block {
	var blockMatchers []*storepb.LabelMatcher
	_ = field.Each(req.GetHints().GetValue(), func(_ field.Number, _ uint64, body []byte) error {
		m := &storepb.LabelMatcher{}
		blockMatchers = append(blockMatchers, m)
		return m.UnmarshalVT(body)
	})
	selects := compile(blockMatchers)
	return slices.DeleteFunc(g.Blocks(), func(b Block) bool {
		mint, maxt := b.span()
		return mint > req.MaxTime || maxt < req.MinTime || !selects(labels.NewBuilder(b.External).Set("__block_id", b.ID.String()).Labels()) ||
			!compile(slices.DeleteFunc(slices.Clone(req.Matchers), b.isInner))(b.External)
	})
}

// isInner reports whether a matcher applies to the labels of the block's series.
func (b Block) isInner(m *storepb.LabelMatcher) bool { return !b.External.Has(m.Name) }

// find returns the chunks that a request selects in some blocks. Without a matcher on a series label, it
// selects whole blocks, regardless of times and limits.
func (g *Gateway) find(req *storepb.SeriesRequest, blocks []Block) (found []BlockSeries, _ error) {
	matches, series := compile(req.Matchers), 0
	for _, b := range blocks {
		stored, err := b.ReadSeries()
		if err != nil {
			return nil, status.Errorf(codes.Aborted, "fetch series for block %s: %v", b.ID, err)
		}
		inner := slices.ContainsFunc(req.Matchers, b.isInner)
		for i, s := range stored {
			all := labels.NewBuilder(s.Labels)
			b.External.Range(func(l labels.Label) { all.Set(l.Name, l.Value) })
			if !matches(all.Labels()) {
				continue
			}
			if inner && (i == 0 || !labels.Equal(stored[i-1].Labels, s.Labels)) {
				series++
			}
			if !inner || s.Chunk.OverlapsClosedInterval(req.MinTime, req.MaxTime) {
				found = append(found, BlockSeries{all.Del(req.WithoutReplicaLabels...).Labels(), s.Chunk})
			}
		}
	}
	if req.SkipChunks {
		return found, g.currentFlags().checkLimits(series, 0)
	}
	return found, g.currentFlags().checkLimits(series, len(found))
}

// Series implements storepb.StoreServer.
func (g *Gateway) Series(req *storepb.SeriesRequest, stream grpc.ServerStreamingServer[storepb.SeriesResponse]) error {
	warnings, err := g.fail(stream.Context())
	if err != nil {
		return err
	}
	req.MinTime, req.MaxTime = g.currentFlags().limit(req.MinTime, req.MaxTime)
	found, err := g.find(req, slices.DeleteFunc(g.selectBlocks(req), func(b Block) bool {
		return req.MinTime > req.MaxTime || b.Downsampled || !slices.ContainsFunc(req.Matchers, b.isInner)
	}))
	if err != nil {
		return err
	}
	var out []*storepb.SeriesResponse
	for i, s := range found {
		one := &storepb.Series{Labels: labelsPB(s.Labels)}
		c := s.Chunk
		if !req.SkipChunks {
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

// sortedSet returns the distinct strings in order, up to a limit unless that is 0.
func sortedSet(all []string, limit int64) []string {
	slices.Sort(all)
	all = slices.Compact(all)
	return all[:min(len(all), cmp.Or(int(limit), len(all)))]
}

// LabelNames implements storepb.StoreServer.
func (g *Gateway) LabelNames(ctx context.Context, req *storepb.LabelNamesRequest) (out *storepb.LabelNamesResponse, err error) {
	out = &storepb.LabelNamesResponse{}
	selection := &storepb.SeriesRequest{MinTime: req.Start, MaxTime: req.End, Matchers: req.Matchers, Hints: req.Hints, SkipChunks: true}
	found, err := g.find(selection, g.selectBlocks(selection))
	if err != nil {
		return nil, err
	}
	for _, s := range found {
		s.Labels.Range(func(l labels.Label) { out.Names = append(out.Names, l.Name) })
	}
	out.Names = sortedSet(out.Names, req.Limit)
	out.Warnings, err = g.fail(ctx)
	return out, err
}

// LabelValues implements storepb.StoreServer.
func (g *Gateway) LabelValues(ctx context.Context, req *storepb.LabelValuesRequest) (out *storepb.LabelValuesResponse, err error) {
	selection := &storepb.SeriesRequest{MinTime: req.Start, MaxTime: req.End, Matchers: req.Matchers, Hints: req.Hints, SkipChunks: true}
	out = &storepb.LabelValuesResponse{Hints: &anypb.Any{}}
	var having []Block // an unused label needs no access to the bucket
	for _, b := range g.selectBlocks(selection) {
		out.Hints.Value = field.AppendBytes(out.Hints.Value, 1, field.AppendBytes(nil, 1, b.ID.String()))
		if b.names == nil || slices.Contains(b.names, req.Label) || b.External.Has(req.Label) {
			having = append(having, b)
		}
	}
	found, err := g.find(selection, having)
	if err != nil {
		return nil, err
	}
	for _, s := range found {
		if s.Labels.Has(req.Label) {
			out.Values = append(out.Values, s.Labels.Get(req.Label))
		}
	}
	if out.Values = sortedSet(out.Values, req.Limit); len(out.Values) > 0 {
		out.Warnings, err = g.fail(ctx)
	}
	return out, err
}
