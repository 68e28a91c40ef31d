package read

import (
	"context"
	"io"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/storage"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// ShippedTo returns the ID of the bucket that has all of this node's samples of a tenant in [mint,
// maxt], including the samples that it keeps for departed nodes. It returns "" if a sample may be
// missing from the bucket.
type ShippedTo func(key tsdb.Key, mint, maxt int64) string

// ReportShipped makes the reader report to fetching replicas which samples are already in the
// bucket and need no upload. Call it before the first read.
func (r *Reader) ReportShipped(to ShippedTo) { r.shippedTo = to }

// markShipped wraps send so that each response to a repair fetch names the bucket that already
// holds its samples. It checks again for each response after its chunks have been read, because
// late samples may arrive during the stream, and the receiver finishes blocks before the stream
// ends.
func (r *Reader) markShipped(req *peerpb.SelectRequest, send func(*peerpb.SelectResponse) error) func(*peerpb.SelectResponse) error {
	if r.shippedTo == nil || req.Slots == nil {
		return send
	}
	key := tsdb.Key{Tenant: req.Tenant, Incarnation: req.Incarnation}
	bucket := r.shippedTo(key, req.MinTime, req.MaxTime) // also look up the bucket before the read, because a block that is quarantined as damaged during the read can still supply samples
	return func(resp *peerpb.SelectResponse) error {
		if bucket != "" && bucket != r.shippedTo(key, req.MinTime, req.MaxTime) {
			bucket = ""
		}
		resp.ShippedTo = bucket
		return send(resp)
	}
}

// SharedBucket returns the ID of a bucket that holds all samples that the given series streams have
// received so far, or "" if there is no such bucket.
func SharedBucket(sets []*RemoteSeries) (id string) {
	for i, r := range sets {
		if i > 0 && r.shippedTo != id {
			return ""
		}
		id = r.shippedTo
	}
	return id
}

// OpenBlock returns the series of one local block, sorted by the labels that they have in the bucket.
// The series are valid until the closer is called. It reports progress only from the calling goroutine.
type OpenBlock func(ctx context.Context, key tsdb.Key, id ulid.ULID) (storage.ChunkSeriesSet, io.Closer, error)

// ServeBlocks lets members read single blocks, in order to merge and upload them. Call it before the
// first read.
func (r *Reader) ServeBlocks(open OpenBlock) { r.openBlock = open }

// sendBlock sends all series of the requested block. Unlike a query, it fails if the block is damaged
// or no longer exists.
func (r *Reader) sendBlock(ctx context.Context, req *peerpb.SelectRequest, send func(*peerpb.SelectResponse) error) error {
	var id ulid.ULID
	if err := id.UnmarshalBinary(req.Block); err != nil {
		return status.Errorf(codes.InvalidArgument, "invalid block ID: %v", err)
	}
	if r.openBlock == nil {
		return status.Error(codes.FailedPrecondition, "this node has no bucket")
	}
	// Verifying a large block takes longer than the builder waits for a response. A failed send recurs below.
	b := batcher{send: send, lastSent: time.Now()}
	ctx = pace.WithProgress(ctx, func() { _ = b.keepAlive() })
	set, block, err := r.openBlock(ctx, tsdb.Key{Tenant: req.Tenant, Incarnation: req.Incarnation}, id)
	if err != nil {
		return err
	}
	defer block.Close()
	if err := b.sendAll(ctx, set); err != nil {
		return err
	}
	return send(&peerpb.SelectResponse{Provenance: &peerpb.Provenance{}})
}
