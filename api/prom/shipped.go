package prom

import (
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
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
// received so far, or "" if there is no such bucket. Older releases never report a bucket.
func SharedBucket(sets []*RemoteSeries) (id string) {
	for i, r := range sets {
		if i > 0 && r.shippedTo != id {
			return ""
		}
		id = r.shippedTo
	}
	return id
}
