package prom

import (
	"context"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// memberStream iterates over a member's response to one select as it arrives. A goroutine reads
// ahead into a few reusable batches. If the stream ends early, the series received so far are still
// used.
type memberStream struct {
	query      *query
	full, free chan *batch
	current    *batch // batch being read; nil before the first series
	read       int    // number of series already read from the current batch
}

// readAhead is the number of decoded batches that are buffered for the engine.
const readAhead = 2

// startStream sends a select to a node and receives the response in a goroutine. querier.Close
// waits for that goroutine.
func (q *query) startStream(ctx context.Context, node string, read *tenantRead, req *peerpb.SelectRequest) *memberStream {
	f := &memberStream{query: q, full: make(chan *batch, readAhead), free: make(chan *batch, readAhead+1)}
	q.running.Go(func() {
		defer close(f.full)
		if from, err := f.receive(ctx, node, req); err != nil {
			q.memberFailed(ctx, node, err)
		} else {
			q.memberResponded(read, node, from)
		}
	})
	return f
}

func (f *memberStream) receive(ctx context.Context, node string, req *peerpb.SelectRequest) (*peerpb.Provenance, error) {
	d, b := decoder{period: dedup.Period{MinTime: req.MinTime, MaxTime: req.MaxTime}}, &batch{}
	err := f.query.api.members.selectSeries(ctx, node, req, func(resp *selectResponse) error {
		b.encoded = *resp
		size, err := d.decode(b)
		if err != nil {
			return err
		}
		if err := f.query.charge(size); err != nil {
			return err
		}
		if b.charged += size; len(b.series) == 0 {
			return nil
		}
		if err := f.push(ctx, b); err != nil {
			return err
		}
		select {
		case b = <-f.free:
		default:
			b = &batch{}
		}
		*resp = b.encoded
		return nil
	})
	if err != nil {
		return nil, err
	}
	if d.provenance == nil {
		return nil, errTruncated
	}
	b.series = d.partial
	return d.provenance, f.push(ctx, b)
}

func (f *memberStream) push(ctx context.Context, b *batch) error {
	select {
	case f.full <- b:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// next returns the member's next series, or nil after the last. It implements the source interface.
func (f *memberStream) next() *dedup.Series {
	for f.current == nil || f.read == len(f.current.series) {
		if b := f.current; b != nil {
			f.query.account.Refund(b.charged)
			b.charged = 0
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
	return &f.current.series[f.read-1]
}
