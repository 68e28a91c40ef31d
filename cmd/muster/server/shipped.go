package server

import (
	"context"
	"errors"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/cmd/muster/server/tenantdata"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/claim"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// mustShip reports whether this node must upload a tenant's blocks that it has taken over from another
// node's store. That is the case unless the original node has uploaded them, or is still a member and
// will upload them.
func (n *Node) mustShip(id adopted.StoreID, key tsdb.Key) bool {
	st := n.Cluster.State()
	s := st.StoreByID(id[:])
	return n.Bucket != nil && s != nil && !s.GetInBucket() && st.Holder(ring.Store(s.GetNumber())) == nil &&
		st.TenantWithData(key.Tenant).GetIncarnation() == key.Incarnation
}

// shippedTo implements read.ShippedTo. It returns the ID of the bucket if all of this node's samples
// of the tenant in [mint, maxt] have been uploaded to it, and "" otherwise.
func (n *Node) shippedTo(key tsdb.Key, mint, maxt int64) string {
	if n.Bucket == nil {
		return ""
	}
	bucket := n.Bucket.objects.ID() // empty until the bucket is identified; until then, the local record of uploaded blocks may refer to another bucket
	if bucket == "" || !n.TSDB.Uploaded(key, bucket, mint, maxt) {
		return ""
	}
	safe := func(block ulid.ULID) bool { return n.ledger.Safe(key.Tenant, key.Incarnation, block) }
	for _, id := range n.Adopted.StoreIDs() {
		// This node also keeps blocks that it took over from removed nodes. The control state does not record
		// which bucket those nodes uploaded to, so such a block counts as uploaded only if this node's own
		// record of uploads lists it.
		if !n.Adopted.Uploaded(id, key, mint, maxt, safe) {
			return ""
		}
	}
	return bucket
}

// servedFrom is like shippedTo, but only for samples that a Store Gateway has had time to load.
func (n *Node) servedFrom(key tsdb.Key, mint, maxt int64) string {
	if !n.TSDB.Shipped(key, mint, maxt) {
		return ""
	}
	return n.shippedTo(key, mint, maxt)
}

// shippedTenants returns the tenants whose blocks this node should upload. It returns nil after
// startup until a leader has confirmed which tenants still exist.
func (n *Node) shippedTenants() []ship.Source {
	if !n.StateConfirmed.Load() {
		return nil
	}
	return tenantdata.Sources(n.Cluster.State(), n.TSDB, n.Adopted)
}

// confirmUpload checks with the leader that a tenant's blocks may be uploaded. It is a method so
// that n.Cluster is read at call time, because the shipper is built before n.Cluster is set.
func (n *Node) confirmUpload(ctx context.Context, s ship.Source) error {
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

// inheritUploads implements tsdb.Config.InheritUploads. The shipper is built after the TSDB.
func (n *Node) inheritUploads(ctx context.Context, key tsdb.Key, inputs []ulid.ULID, output ulid.ULID, install func() error) error {
	return n.Bucket.Shipper.InheritUploads(ctx, key, inputs, output, install)
}
