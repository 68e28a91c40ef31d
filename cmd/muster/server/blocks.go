package server

import (
	"time"

	"github.com/muster-metrics/muster/api/blocks"
	"github.com/muster-metrics/muster/api/reports"
)

// localBlocks summarizes this node's blocks on disk and in the bucket.
func (n *Node) localBlocks() blocks.Node {
	here := n.TSDB.Usage().Blocks()
	b := blocks.Node{
		LocalBlocks:    here.Blocks,
		LocalBytes:     here.Bytes,
		UploadedBlocks: here.Uploaded,
		UploadedBytes:  here.UploadedBytes,
	}
	if n.Bucket == nil {
		return b
	}
	b.Bucket, b.NotUploaded = true, int64(n.Bucket.Shipper.Pending())
	b.OldestNotUploaded, b.LastUpload = timeText(n.Bucket.Shipper.OldestPending()), timeText(n.ledger.LastUpload())
	if since, err := n.Bucket.objects.Failing(); err != nil {
		b.Error, b.FailingSince = reports.Excerpt(err), timeText(since)
	}
	return b
}

// timeText formats t as RFC 3339 in UTC. It returns "" for the zero time.
func timeText(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

// bucketBytes returns the size of a tenant's blocks in the bucket, or nil if this node does not
// count the bucket's blocks.
func (n *Node) bucketBytes(tenant string) *int64 {
	if n.Bucket == nil {
		return nil
	}
	return n.Bucket.inventory.Bytes(tenant)
}
