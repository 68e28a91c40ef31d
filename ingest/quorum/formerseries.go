package quorum

import (
	"context"
	"time"
)

// FindWritten reports for each series of a request whether it may have an acknowledged sample since a time, and
// whether it certainly has one. It stores nothing.
func (q *Writer) FindWritten(ctx context.Context, r Request, since time.Time) (possible, certain []bool) {
	w := &write{Request: r, writer: q, findSince: since.UnixMilli()}
	possible = make([]bool, len(r.Batch.Series))
	for n, votes := range w.findActiveSeries(ctx, r.View, r.Tenant, seriesNumbers(len(possible))) {
		possible[n] = !votes.isNew()
	}
	return possible, w.active
}

// Uncount tells the replicas not to count the series of a request against the series limit.
func (q *Writer) Uncount(ctx context.Context, r Request) {
	w := &write{Request: r, writer: q}
	defer w.packer.Release()
	w.uncount(ctx, r.View, seriesNumbers(len(r.Batch.Series)))
}
