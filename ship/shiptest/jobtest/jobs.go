package jobtest

import (
	"context"
	"testing"
	"time"

	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/rewrite"
	"github.com/muster-metrics/muster/ship/shiptest"
)

// Spare returns a constant RewriteLimits.SpareBytes.
func Spare(bytes int64) func() int64 { return func() int64 { return bytes } }

// ErasureOf returns the Erasure of the deletions for shiptest.ImportTarget.
func ErasureOf(all ...layout.Deletion) rewrite.Erasure {
	return rewrite.Erasure{Target: shiptest.ImportTarget, Bucket: "b", Deletions: all}
}

// NewEraser returns an Eraser that uses NewRewriter.
func NewEraser(bkt objstore.Bucket, dir string) *rewrite.Eraser {
	return &rewrite.Eraser{Rewriter: NewRewriter(bkt, dir)}
}

// NewRewriter returns a silent Rewriter that confirms every erasure.
func NewRewriter(bkt objstore.Bucket, dir string) rewrite.Rewriter {
	return rewrite.Rewriter{Bucket: bkt, Dir: dir, Confirm: func(context.Context, rewrite.Erasure) error { return nil }, Notef: func(string, ...any) {}}
}

// Purging returns a fixture whose shipper records its uploads, and a Purger for its bucket.
func Purging(t *testing.T) (*shiptest.Bed, *listing.Purger) {
	t.Helper()
	b := shiptest.NewBed(t, "a", "b")
	b.Shipper.Config().Uploads = &layout.Uploads{Bucket: b.Bucket, Cluster: func() string { return "c1" }, Store: "s1"}
	return b, &listing.Purger{Bucket: b.Bucket, Uploads: b.Shipper.Config().Uploads, Inventory: &listing.Inventory{Bucket: b.Bucket, Header: shiptest.ListingHeader}}
}

// RunPurge lists the bucket and marks the selected blocks for deletion.
func RunPurge(p *listing.Purger, t *testing.T, of listing.Purge, progress func(listing.Purged)) (listing.Purged, error) {
	t.Helper()
	shiptest.Must(t, p.Inventory.List(t.Context()))
	return p.Mark(t.Context(), of, progress)
}

// SweeperOf returns a Sweeper without a delay.
func SweeperOf(n *listing.Inventory) *listing.Sweeper {
	p := &listing.Purger{Bucket: n.Bucket, Uploads: n.Uploads, Inventory: n}
	return &listing.Sweeper{Purger: p, Now: time.Now, IsWanted: func(*catalogue.Block) bool { return true }}
}
