package history

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"google.golang.org/grpc"

	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/ship/reader"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

// Series is a series with the labels that the tenant wrote.
type Series struct {
	Labels labels.Labels
	// Chunks are in any order, and may overlap or repeat.
	Chunks []Chunk
	// Charged is the number of bytes that Selection.Charge has reserved for the series.
	Charged int64
}

// Chunk is an encoded chunk of raw samples.
type Chunk struct {
	MinTime, MaxTime int64
	Encoding         chunkenc.Encoding
	Data             []byte
}

// Estimated memory of a series and of a chunk in bytes, excluding labels and samples.
const seriesCost, chunkCost = 160, 96

// Series returns the selected series in label order, without chunks if skipChunks is set. If it
// fails, it also returns the series that it has received.
//
// The result is buffered and charged as a whole, because restoring labels changes the order, and so
// that a gateway can fail in the middle of a response. The limit is not passed on: a gateway applies
// it before it checks the time range.
func (c *Client) Series(ctx context.Context, s Selection, skipChunks bool) ([]*Series, error) {
	var mu sync.Mutex
	found := map[string]*Series{}
	sorted := func() []*Series {
		return slices.SortedFunc(maps.Values(found), func(a, b *Series) int { return labels.Compare(a.Labels, b.Labels) })
	}
	take := func(ls labels.Labels, more []Chunk) error {
		mu.Lock()
		defer mu.Unlock()
		one, size, inHeap := found[string(tsdb.LabelBytes(ls))], int64(0), true
		if s.Keep != nil {
			more, inHeap = s.Keep(more)
		}
		if one == nil {
			one, size = &Series{Labels: ls, Chunks: more}, seriesCost+2*int64(ls.ByteSize())
			found[string(tsdb.LabelBytes(ls))] = one
		} else {
			one.Chunks = append(one.Chunks, more...)
		}
		for _, c := range more {
			size += chunkCost
			if inHeap {
				size += int64(len(c.Data))
			}
		}
		if err := s.Charge(size); err != nil {
			return err
		}
		one.Charged += size
		if s.Limit > 0 && len(found)/2 > s.Limit {
			for _, unneeded := range sorted()[s.Limit:] {
				delete(found, string(tsdb.LabelBytes(unneeded.Labels)))
				_ = s.Charge(-unneeded.Charged) // releasing memory never fails
			}
		}
		return nil
	}
	err := c.read(ctx, s, methodSeries, matchingIgnored(func(ctx context.Context, r request) error { return r.eachSeries(ctx, nil, skipChunks, take) }))
	return sorted(), err
}

// eachSeries calls take for each selected series whose labels in the block also match inBlock. The
// calls may repeat a series.
func (r request) eachSeries(ctx context.Context, inBlock []*labels.Matcher, skipChunks bool, take func(labels.Labels, []Chunk) error) error {
	parts, later := r.Tenant.split(r.Matchers)
	hidden, needsChunks := r.Deleted.For(r.certain(r.Matchers)), false
	filter := func(stored labels.Labels, all []Chunk) (err error) {
		if r.hides {
			if all, err = r.withoutTimes(all, tombstones.Intervals{{Mint: math.MinInt64, Maxt: r.Tenant.NotBefore - 1}}); err != nil {
				return err
			}
		}
		if times := r.hiddenTimes(hidden, stored); times != nil {
			if skipChunks {
				needsChunks = needsChunks || !deleted.Covers(times, r.period.Begin, r.period.End)
				return nil
			}
			if all, err = r.withoutTimes(all, times); err != nil {
				return err
			}
		}
		if len(all) == 0 && !skipChunks {
			return nil
		}
		ls := r.restore(r.withoutIgnored(stored))
		if slices.ContainsFunc(later, func(m *labels.Matcher) bool { return !m.Matches(ls.Get(m.Name)) }) {
			return nil
		}
		return abortOn(take(ls, all))
	}
	source := r.gatewaySeries
	if r.direct != nil {
		source = r.direct.series
	}
	for _, ms := range parts {
		if err := source(ctx, slices.Concat(ms, inBlock), skipChunks, filter); err != nil {
			return err
		}
	}
	if needsChunks {
		return r.eachPartlyDeleted(ctx, inBlock, take)
	}
	return nil
}

// gatewaySeries calls visit for each series that a gateway returns, with its labels in the block.
func (r request) gatewaySeries(ctx context.Context, ms []*labels.Matcher, skipChunks bool, visit func(labels.Labels, []Chunk) error) error {
	return r.stream(ctx, r.seriesRequest(withName(ms), skipChunks), func(resp *storepb.SeriesResponse) error {
		batch := resp.GetBatch().GetSeries()
		if one := resp.GetSeries(); one != nil {
			batch = []*storepb.Series{one}
		}
		for _, one := range batch {
			stored, all, err := r.decode(one)
			if err != nil {
				return err
			}
			if err := visit(stored, all); err != nil {
				return err
			}
		}
		return nil
	})
}

func (r request) seriesRequest(ms []*labels.Matcher, skipChunks bool) *storepb.SeriesRequest {
	// A batch covers about 64 days of one series, so that messages stay small for any time range.
	const batch, day = 64, float64(24 * time.Hour / time.Millisecond)
	t, mint, maxt, days := r.Tenant, r.period.Begin, r.period.End, 1.0
	if !skipChunks {
		days = max((float64(maxt)-float64(mint))/day, 1)
	}
	return &storepb.SeriesRequest{
		MinTime: mint, MaxTime: maxt, Matchers: t.matchers(ms), Hints: r.hints("SeriesRequestHints"), SkipChunks: skipChunks,
		Aggregates: []storepb.Aggr{storepb.Aggr_RAW}, WithoutReplicaLabels: []string{t.ReplicaLabel}, ResponseBatchSize: int64(batch / days),
		PartialResponseDisabled: true, PartialResponseStrategy: storepb.PartialResponseStrategy_ABORT,
	}
}

// stream calls handle for each message of a response. A warning means that the gateway has left out data,
// so it is an error.
func (r request) stream(ctx context.Context, req *storepb.SeriesRequest, handle func(*storepb.SeriesResponse) error) error {
	stream, err := r.store.Series(ctx, req, grpc.MaxCallRecvMsgSize(r.maxBytes))
	for err == nil {
		var resp *storepb.SeriesResponse
		if resp, err = stream.Recv(); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			break
		}
		r.received(resp.SizeVT())
		if resp.GetWarning() != "" {
			return errors.New(resp.GetWarning())
		}
		err = handle(resp)
	}
	return err
}

// decode validates a series from a gateway, and returns its labels in the block and its chunks.
func (r request) decode(in *storepb.Series) (labels.Labels, []Chunk, error) {
	if !slices.ContainsFunc(in.GetLabels(), func(l *storepb.Label) bool { return l.GetName() == r.Tenant.Label && l.GetValue() == r.Tenant.ID }) {
		return labels.EmptyLabels(), nil, fmt.Errorf("it sent a series without the label %s=%q", r.Tenant.Label, r.Tenant.ID)
	}
	b := labels.NewScratchBuilder(len(in.GetLabels()))
	for _, l := range in.GetLabels() {
		if l.GetName() != r.Tenant.Label && l.GetName() != r.Tenant.ReplicaLabel && l.GetValue() != "" {
			if len(l.GetName())+len(l.GetValue()) >= maxLabelBytes {
				return labels.EmptyLabels(), nil, errors.New("it sent a label that is too long")
			}
			b.Add(l.GetName(), l.GetValue())
		}
	}
	b.Sort()
	ls, out := b.Labels(), make([]Chunk, 0, len(in.GetChunks()))
	for _, c := range in.GetChunks() {
		one, err := chunkOf(c)
		if err != nil {
			return ls, nil, fmt.Errorf("series %s: %w", ls, err)
		}
		out = append(out, one)
	}
	return ls, out, nil
}

// maxLabelBytes is the length at which Prometheus' label encoding panics.
const maxLabelBytes = 1 << 24

// encodings maps the chunk encodings to Prometheus' encodings, and to the size of the header that
// an iterator reads without bounds checks.
var encodings = map[storepb.Chunk_Encoding]struct {
	chunkenc.Encoding
	headerBytes int
}{
	storepb.Chunk_XOR:             {chunkenc.EncXOR, 2},
	storepb.Chunk_HISTOGRAM:       {chunkenc.EncHistogram, 3},
	storepb.Chunk_FLOAT_HISTOGRAM: {chunkenc.EncFloatHistogram, 3},
}

func chunkOf(c *storepb.AggrChunk) (Chunk, error) {
	raw := c.GetRaw()
	if raw == nil {
		return Chunk{}, errors.New("a chunk has no raw samples")
	}
	e, known := encodings[raw.GetType()]
	if !known || len(raw.GetData()) < e.headerBytes {
		return Chunk{}, fmt.Errorf("malformed chunk: encoding %d, %d bytes", raw.GetType(), len(raw.GetData()))
	}
	out := Chunk{c.GetMinTime(), c.GetMaxTime(), e.Encoding, raw.GetData()}
	data, err := chunkenc.FromData(out.Encoding, out.Data)
	if err != nil {
		return Chunk{}, err
	}
	if !reader.StartsInRange(chunks.Meta{MinTime: out.MinTime, MaxTime: out.MaxTime, Chunk: data}) { // for a truncated file, Thanos sends a buffer's former content
		return Chunk{}, fmt.Errorf("the chunk of %s has other samples: a block in the bucket is damaged", state.TimeText(out.MinTime))
	}
	return out, nil
}
