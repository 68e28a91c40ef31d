package prom

import (
	"context"

	"github.com/muster-metrics/muster/proto/peerpb"
)

// memberStream is a member's answer to one select while it arrives. A goroutine reads ahead a
// little, into batches that are used again. If the answer ends early, the series until then are used.
type memberStream struct {
	query         *query
	full, emptied chan *batch
	current       *batch // nil before the first series
	read          int    // of its series
}

// readAhead is how many batches wait for the engine.
const readAhead = 2

// startStream asks a node. Close of the querier waits for its goroutine.
func (q *query) startStream(ctx context.Context, node string, i *tenantRead, req *peerpb.SelectRequest) *memberStream {
	f := &memberStream{query: q, full: make(chan *batch, readAhead), emptied: make(chan *batch, readAhead+1)}
	q.running.Go(func() {
		defer close(f.full)
		if from, err := f.receive(ctx, node, req); err != nil {
			q.memberFailed(ctx, node, err)
		} else {
			q.memberAnswered(i, node, from)
		}
	})
	return f
}

func (f *memberStream) receive(ctx context.Context, node string, req *peerpb.SelectRequest) (*peerpb.Provenance, error) {
	d, b := decoder{period: period{req.MinTime, req.MaxTime}}, &batch{}
	err := f.query.api.members.selectSeries(ctx, node, req, func(resp *selectResponse) error {
		b.encoded = *resp
		size, err := d.decode(b)
		if err != nil {
			return err
		}
		if err := f.query.read(size); err != nil {
			return err
		}
		if b.charged += size; len(b.series) == 0 {
			return nil
		}
		if err := f.push(ctx, b); err != nil {
			return err
		}
		select {
		case b = <-f.emptied:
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
		return nil, errCut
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

// next is part of source.
func (f *memberStream) next() *replica {
	for f.current == nil || f.read == len(f.current.series) {
		if b := f.current; b != nil {
			f.query.account.Refund(b.charged)
			b.charged = 0
			select {
			case f.emptied <- b:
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
