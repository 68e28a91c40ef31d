package server

import (
	"context"
	"errors"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/server/tenantdata"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/claim"
	"github.com/muster-metrics/muster/ship/copies"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// copiesNode implements copies.Node and copies.Clock.
type copiesNode struct{ n *Node }

func (c copiesNode) Shipper() *ship.Shipper  { return c.n.Bucket.Shipper }
func (c copiesNode) Now() time.Time          { return c.n.now() }
func (c copiesNode) DeletionTime() time.Time { return c.n.deletionTime() }

func (c copiesNode) IsSuspected(tenant string, mint, maxt int64) bool {
	return c.n.Bucket.watcher.IsDoubted(tenant, mint, maxt)
}

// shippedRanges returns the time ranges of this node's storage that are in the bucket.
func (n *Node) shippedRanges() copies.Ranges {
	ranges := copies.Ranges{DB: n.TSDB}
	if n.Bucket != nil {
		ranges.Copies = n.Bucket.copies
	}
	return ranges
}

// shippedTenants returns the tenants whose blocks this node should upload. It returns nil after
// startup until a leader has confirmed which tenants still exist.
func (n *Node) shippedTenants() []layout.Source {
	if !n.StateConfirmed.Load() {
		return nil
	}
	return tenantdata.Sources(n.Cluster.State(), n.TSDB)
}

// confirmUpload checks with the leader that a tenant's blocks may be uploaded.
func (n *Node) confirmUpload(ctx context.Context, s layout.Source) error {
	if err := n.Bucket.claim.Check(ctx, claim.Upload); err != nil {
		return err
	}
	return tenantdata.ConfirmUpload(ctx, n.Cluster, s)
}

// checkMergeSpace returns an error if writing the given number of bytes would leave so little disk
// space that the node refuses samples.
func (n *Node) checkMergeSpace(bytes int64) error {
	if err := n.processLimits.Check(n.DataDir.Join("ledger"), durable.MinFree+bytes); errors.Is(err, oslimit.ErrDiskFull) {
		return err
	}
	return nil
}
