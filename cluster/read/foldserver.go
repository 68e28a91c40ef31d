package read

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/fold"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// FoldLimits bound the CPU time that folds take on a node.
type FoldLimits struct {
	Helpers *fold.Helpers
	// Concurrency returns how many folds the node computes for other members at once. Further ones are refused, because two nodes could
	// otherwise wait for each other.
	Concurrency func() int64
}

// LimitFolds sets the limits. Without them, each fold has one goroutine.
func (r *Reader) LimitFolds(limits FoldLimits) { r.foldLimits.Store(&limits) }

// ServedFolds returns the number of folds that the node is computing for other members.
func (r *Reader) ServedFolds() int { return int(r.folds.Load()) }

func (r *Reader) helpers() *fold.Helpers {
	if limits := r.foldLimits.Load(); limits != nil {
		return limits.Helpers
	}
	return nil
}

// A refusedError ends a fold, after which a select may still succeed.
type refusedError struct{ error }

func (e refusedError) Unwrap() error              { return e.error }
func (e refusedError) GRPCStatus() *status.Status { return status.New(codes.Aborted, e.Error()) }

func refusal(err error) error {
	if err == nil {
		return nil
	}
	return refusedError{err}
}

// IsRefusal reports whether a member that has failed a fold may still answer a select.
func IsRefusal(err error) bool { return status.Code(err) == codes.Aborted }

// Fold serves both rounds of a fold.
func (r *Reader) Fold(stream grpc.BidiStreamingServer[peerpb.FoldRequest, peerpb.FoldResponse]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	req := first.GetSelection()
	memory := r.memory.Open(req.GetTenant())
	defer memory.Close()
	f := &servedFold{reader: r, stream: stream, memory: memory, sendCharged: chargedSend(memory, stream.Send), lastSent: time.Now()}
	ctx := pace.WithProgress(stream.Context(), f.keepAlive)
	key := tsdb.Key{Tenant: req.GetTenant(), Incarnation: req.GetIncarnation()}
	var failure error
	provenance, err := r.withTenant(ctx, key, req.GetDeletionsRevision(), req.GetMinTime(), req.GetMaxTime(), func(q storage.ChunkQuerier) error {
		failure = f.run(ctx, q, first)
		return nil
	})
	if err := cmp.Or(err, refusal(failure)); err != nil {
		return err
	}
	return refusal(f.sendSelected(&peerpb.SelectResponse{Provenance: provenance}))
}

// A servedFold is a fold for another member.
type servedFold struct {
	reader *Reader
	stream grpc.BidiStreamingServer[peerpb.FoldRequest, peerpb.FoldResponse]
	memory *budget.Account

	sending     sync.Mutex
	sendCharged func(*peerpb.FoldResponse) error
	lastSent    time.Time
}

func (f *servedFold) send(resp *peerpb.FoldResponse) error {
	f.sending.Lock()
	defer f.sending.Unlock()
	return f.sendCharged(resp)
}

// keepAlive is safe for concurrent use.
func (f *servedFold) keepAlive() {
	if !f.sending.TryLock() {
		return
	}
	defer f.sending.Unlock()
	if time.Since(f.lastSent) >= keepaliveInterval {
		f.lastSent = time.Now()
		_ = f.sendCharged(&peerpb.FoldResponse{}) // a failure recurs with the next response
	}
}

// compute runs one round, unless the node is busy with other folds.
func (f *servedFold) compute(round func() error) error {
	running := f.reader.folds.Add(1)
	defer f.reader.folds.Add(-1)
	if limits := f.reader.foldLimits.Load(); limits != nil && running > limits.Concurrency() {
		return errors.New("the node computes as many folds as query_concurrency allows")
	}
	return round()
}

func (f *servedFold) run(ctx context.Context, q storage.ChunkQuerier, first *peerpb.FoldRequest) error {
	plan, err := planOf(first.GetPlan())
	if err != nil {
		return err
	}
	ms, err := budget.ParseMatchers(f.memory, first.GetSelection().GetMatchers(), MatchTypes)
	if err != nil {
		return err
	}
	share, err := f.reader.NewShare(ctx, q, first.GetSelection(), ms, f.memory)
	if err != nil {
		return err
	}
	defer share.Close()
	var digests Digests
	err = f.compute(func() (err error) {
		digests, err = share.Digests(ctx, &plan)
		return err
	})
	if err != nil {
		return err
	}
	if err := f.sendDigests(digests); err != nil {
		return err
	}
	second, err := f.stream.Recv()
	if err != nil {
		return err
	}
	if err := f.memory.Charge(int64(len(second.Verdicts) + len(second.Known))); err != nil {
		return err
	}
	err = f.compute(func() error {
		return f.sendResults(ctx, share, plan, second.Verdicts, first.GetPlan().GetCounterFunction())
	})
	if err != nil {
		return err
	}
	differing, err := share.Differing(ctx, second.Verdicts, f.memory)
	if err != nil {
		return err
	}
	return f.sendSeries(differing, second.Known)
}

func (f *servedFold) sendDigests(all Digests) error {
	resp := &peerpb.FoldResponse{DigestBytes: new(uint64(len(all)))}
	if len(all) == 0 {
		return f.send(resp)
	}
	for resp.Digests = range slices.Chunk([]byte(all), BatchBytes) {
		if err := f.send(resp); err != nil {
			return err
		}
	}
	return nil
}

func (f *servedFold) sendResults(ctx context.Context, share *Share, plan fold.Plan, verdicts []byte, counterFunction string) error {
	memory := f.memory.Part()
	defer memory.Close()
	table := fold.NewTable(plan, memory)
	if err := share.Evaluate(ctx, verdicts, table, counterFunction); err != nil {
		return err
	}
	resp, size := &peerpb.FoldResponse{}, 0
	var cells []byte // of all rows in resp
	err := table.Export(func(ls labels.Labels, data []byte) error {
		rowSize := len(data) + int(ls.ByteSize())
		if size > 0 && size+rowSize > BatchBytes {
			if err := f.send(resp); err != nil {
				return err
			}
			resp.Rows, cells, size = resp.Rows[:0], cells[:0], 0
		}
		cells = append(cells, data...)
		resp.Rows = append(resp.Rows, &peerpb.FoldRow{Labels: tsdb.LabelBytes(ls), Cells: cells[len(cells)-len(data):]})
		size += rowSize
		return nil
	})
	if err != nil || size == 0 {
		return err
	}
	return f.send(resp)
}

func (f *servedFold) sendSeries(all []dedup.Series, known FingerprintSet) error {
	b := batcher{send: f.sendSelected, known: known, lastSent: time.Now()}
	var unpacked []dedup.Chunk
	for _, s := range all {
		stored := dedup.Unpack(s.Chunks, &unpacked)
		series := &storage.ChunkSeriesEntry{Lset: s.Lset, ChunkIteratorFn: func(chunks.Iterator) chunks.Iterator { return iterateChunks(stored) }}
		if _, err := b.add(series, nil); err != nil {
			return err
		}
	}
	if len(b.encoded) == 0 {
		return nil
	}
	return b.flush()
}

func (f *servedFold) sendSelected(resp *peerpb.SelectResponse) error {
	encoded, err := resp.MarshalVT()
	if err != nil {
		return fmt.Errorf("encode series: %w", err)
	}
	return f.send(&peerpb.FoldResponse{Selected: encoded})
}
