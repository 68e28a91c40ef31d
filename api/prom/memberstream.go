package prom

import (
	"context"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// memberStream iterates over a member's response to one select as it arrives. A goroutine reads
// ahead into a few reusable batches. If the stream ends early, the series received so far are still
// used.
type memberStream struct {
	memory     mergeMemory
	full, free chan *read.Batch
	current    *read.Batch // batch being read; nil before the first series
	read       int         // number of series already read from the current batch
}

// readAhead is the number of decoded batches that are buffered for the engine.
const readAhead = 2

// startStream sends a select to a node and receives the response in a goroutine. querier.Close
// waits for that goroutine.
func (q *query) startStream(ctx context.Context, node string, tracked *tenantRead, req *peerpb.SelectRequest) *memberStream {
	call := func(handle func(*read.EncodedResponse) error) error {
		return q.api.members.SelectSeries(ctx, node, req, handle)
	}
	return q.startCall(ctx, req, q.selectMemory(), call, func(from *peerpb.Provenance, err error) {
		if err != nil {
			q.memberFailed(ctx, node, err)
		} else {
			q.memberResponded(tracked, node, from)
		}
	})
}

// A memberCall passes each response of a member's select to handle.
type memberCall func(handle func(*read.EncodedResponse) error) error

// startCall is like startStream for any call. It reports the outcome before the stream ends.
func (q *query) startCall(ctx context.Context, req *peerpb.SelectRequest, memory mergeMemory, call memberCall, ended func(*peerpb.Provenance, error)) *memberStream {
	f := &memberStream{memory: memory, full: make(chan *read.Batch, readAhead), free: make(chan *read.Batch, readAhead+1)}
	q.running.Go(func() {
		defer close(f.full)
		ended(f.receive(ctx, req, call))
	})
	return f
}

func (f *memberStream) receive(ctx context.Context, req *peerpb.SelectRequest, call memberCall) (*peerpb.Provenance, error) {
	d, b := read.Decoder{Period: dedup.Period{MinTime: req.MinTime, MaxTime: req.MaxTime}}, &read.Batch{}
	err := call(func(resp *read.EncodedResponse) error {
		b.Encoded = *resp
		size, err := d.Decode(b)
		if err != nil {
			return err
		}
		if err := f.memory.charge(size); err != nil {
			return err
		}
		b.Charged += size
		if len(b.Series) == 0 {
			return nil
		}
		if err := f.push(ctx, b); err != nil {
			return err
		}
		select {
		case b = <-f.free:
		default:
			b = &read.Batch{}
		}
		*resp = b.Encoded
		return nil
	})
	if err != nil {
		return nil, err
	}
	if d.Provenance == nil {
		return nil, read.ErrTruncated
	}
	b.Series = d.Partial
	return d.Provenance, f.push(ctx, b)
}

func (f *memberStream) push(ctx context.Context, b *read.Batch) error {
	select {
	case f.full <- b:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// next returns the member's next series, or nil after the last. It implements the source interface.
func (f *memberStream) next() *dedup.Series {
	for f.current == nil || f.read == len(f.current.Series) {
		if b := f.current; b != nil {
			f.memory.account.Refund(b.Charged)
			b.Charged = 0
			select {
			case f.free <- b:
			default:
			}
		}
		if f.current, f.read = <-f.full, 0; f.current == nil {
			return nil
		}
	}
	f.read++
	return &f.current.Series[f.read-1]
}
