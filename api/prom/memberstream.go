package prom

import (
	"context"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/muster-metrics/muster/proto/peerpb"
)

// memberStream is a member's answer to one select while it arrives. A goroutine reads ahead a
// little. If the answer ends early, the set ends, and the series until then are used.
type memberStream struct {
	batches  chan []*replica
	buffered []*replica
	current  *replica
	query    *query
}

// readAhead is how many batches wait for the engine, of about a megabyte each.
const readAhead = 2

// startStream asks a node. Close of the querier waits for its goroutine.
func (q *query) startStream(ctx context.Context, node string, i *tenantRead, req *peerpb.SelectRequest) *memberStream {
	f := &memberStream{batches: make(chan []*replica, readAhead), query: q}
	q.running.Go(func() {
		defer close(f.batches)
		d := decoder{period: period{req.MinTime, req.MaxTime}, charge: q.read}
		err := q.api.members.selectSeries(ctx, node, req, func(resp *selectResponse) error {
			out, err := d.decode(*resp)
			if err != nil {
				return err
			}
			return f.push(ctx, out)
		})
		if err == nil && d.provenance == nil {
			err = errCut
		}
		if err == nil {
			err = f.push(ctx, d.last())
		}
		if err != nil {
			q.memberFailed(ctx, node, err)
			return
		}
		q.memberAnswered(i, node, d.provenance)
	})
	return f
}

func (f *memberStream) push(ctx context.Context, out []*replica) error {
	if len(out) == 0 {
		return nil
	}
	select {
	case f.batches <- out:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (f *memberStream) Next() bool {
	for len(f.buffered) == 0 {
		batch, ok := <-f.batches
		if !ok {
			return false
		}
		f.buffered = batch
	}
	f.current, f.buffered = f.buffered[0], f.buffered[1:]
	return true
}

func (f *memberStream) At() storage.Series { return f.current }

// Err is only an error of the query itself: a member that does not answer is no error.
func (f *memberStream) Err() error { return f.query.failure() }

func (f *memberStream) Warnings() annotations.Annotations { return nil }
