package apitest

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/muster-metrics/muster/proto/field"
	"github.com/muster-metrics/muster/proto/infopb"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// Block is a block in the bucket of a Gateway.
type Block struct {
	Created     int64 // time of the block's ULID, in Unix milliseconds
	External    labels.Labels
	Downsampled bool
	Series      []BlockSeries
}

// BlockSeries is a series in a Block.
type BlockSeries struct {
	Labels labels.Labels
	Chunk  chunks.Meta
}

// Gateway is a StoreAPI server that selects blocks and series by the rules of a Thanos Store
// Gateway. It sends each block's series separately and unsorted, alternating single and batched
// messages.
type Gateway struct {
	storepb.UnimplementedStoreServer
	infopb.UnimplementedInfoServer
	Address string
	Stop    func()
	// NoInfo makes the Info service fail.
	NoInfo atomic.Bool

	mu     sync.Mutex
	blocks []Block
	fault  func(context.Context) (warning string, err error)
}

// NewGateway serves blocks until the test ends.
func NewGateway(t testing.TB, blocks ...Block) *Gateway {
	t.Helper()
	l, srv := testkit.Listen(t), grpc.NewServer()
	g := &Gateway{Address: l.Addr().String(), Stop: srv.Stop, blocks: blocks}
	storepb.RegisterStoreServer(srv, g)
	infopb.RegisterInfoServer(srv, g)
	go func() { _ = srv.Serve(l) }()
	t.Cleanup(srv.Stop)
	return g
}

// SetFault makes each read end with the warning or the error that f returns.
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
	return []string{warning}, err
}

// Info implements infopb.InfoServer.
func (g *Gateway) Info(context.Context, *infopb.InfoRequest) (*infopb.InfoResponse, error) {
	if g.NoInfo.Load() {
		return nil, errors.New("not ready")
	}
	out := &infopb.InfoResponse{ComponentType: "store", Store: &infopb.StoreInfo{}}
	for _, b := range g.blocks {
		mint, maxt := b.span()
		out.Store.TsdbInfos = append(out.Store.TsdbInfos, &infopb.TSDBInfo{Labels: &storepb.LabelSet{Labels: labelsPB(b.External)}, MinTime: mint, MaxTime: maxt + 1})
	}
	return out, nil
}

func (b Block) span() (mint, maxt int64) {
	mint, maxt = b.Series[0].Chunk.MinTime, b.Series[0].Chunk.MaxTime
	for _, s := range b.Series {
		mint, maxt = min(mint, s.Chunk.MinTime), max(maxt, s.Chunk.MaxTime)
	}
	return mint, maxt
}

func labelsPB(ls labels.Labels) (out []*storepb.Label) {
	ls.Range(func(l labels.Label) { out = append(out, &storepb.Label{Name: l.Name, Value: l.Value}) })
	return out
}

func matches(ls labels.Labels, ms []*storepb.LabelMatcher) bool {
	return !slices.ContainsFunc(ms, func(m *storepb.LabelMatcher) bool {
		return !labels.MustNewMatcher(labels.MatchType(m.Type), m.Name, m.Value).Matches(ls.Get(m.Name))
	})
}

// find returns the series that a request selects, and the number of blocks that it reads. Without a
// matcher on a series label, a request for labels selects whole blocks, and any other selects nothing.
func (g *Gateway) find(req *storepb.SeriesRequest, forLabels bool) (found []BlockSeries, blocks int) {
	var blockMatchers []*storepb.LabelMatcher
	_ = field.Each(req.GetHints().GetValue(), func(_ field.Number, _ uint64, body []byte) error {
		m := &storepb.LabelMatcher{}
		blockMatchers = append(blockMatchers, m)
		return m.UnmarshalVT(body)
	})
	for _, b := range g.blocks {
		mint, maxt := b.span()
		id := labels.NewBuilder(b.External).Set("__block_id", ulid.MustNew(uint64(b.Created), nil).String()).Labels()
		if mint > req.MaxTime || maxt < req.MinTime || b.Downsampled && req.MaxResolutionWindow == 0 || !matches(id, blockMatchers) {
			continue
		}
		blocks++
		inner := slices.ContainsFunc(req.Matchers, func(m *storepb.LabelMatcher) bool { return !b.External.Has(m.Name) })
		for _, s := range b.Series {
			all := labels.NewBuilder(s.Labels)
			b.External.Range(func(l labels.Label) { all.Set(l.Name, l.Value) })
			inRange := s.Chunk.MinTime <= req.MaxTime && s.Chunk.MaxTime >= req.MinTime
			if matches(all.Labels(), req.Matchers) && (inner && inRange || !inner && forLabels) {
				found = append(found, BlockSeries{all.Del(req.WithoutReplicaLabels...).Labels(), s.Chunk})
			}
		}
	}
	return found, blocks
}

// Series implements storepb.StoreServer.
func (g *Gateway) Series(req *storepb.SeriesRequest, stream grpc.ServerStreamingServer[storepb.SeriesResponse]) error {
	warnings, err := g.fail(stream.Context())
	if err != nil {
		return err
	}
	found, blocks := g.find(req, false)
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
	hints := &anypb.Any{}
	for range blocks {
		hints.Value = field.AppendBytes(hints.Value, 1, "")
	}
	out = append(out, &storepb.SeriesResponse{Result: &storepb.SeriesResponse_Hints{Hints: hints}})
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
	out = &storepb.LabelValuesResponse{}
	found, _ := g.find(&storepb.SeriesRequest{MinTime: req.Start, MaxTime: req.End, Matchers: req.Matchers, Hints: req.Hints}, true)
	for _, s := range found {
		out.Values = append(out.Values, s.Labels.Get(req.Label))
	}
	out.Warnings, err = g.fail(ctx)
	return out, err
}
