package server

import (
	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
)

// mustShip reports whether this node uploads a tenant's blocks of an adopted store. It does unless the
// store's own node has uploaded them, or is still a member and will.
func (n *Node) mustShip(id adopted.StoreID, key tsdb.Key) bool {
	st := n.Cluster.State()
	s := st.StoreByID(id[:])
	return n.Shipper != nil && s != nil && !s.GetInBucket() && st.Holder(ring.Store(s.GetNumber())) == nil &&
		st.TenantWithData(key.Tenant).GetIncarnation() == key.Incarnation
}

// shippedTo implements prom.ShippedTo.
func (n *Node) shippedTo(key tsdb.Key, mint, maxt int64) string {
	if n.bucket == nil {
		return ""
	}
	bucket := n.bucket.ID() // while it is empty, the ledger may be that of another bucket
	if bucket == "" || !n.TSDB.Uploaded(key, bucket, mint, maxt) {
		return ""
	}
	safe := func(block ulid.ULID) bool { return n.ledger.Safe(key.Tenant, key.Incarnation, block) }
	for _, id := range n.Adopted.StoreIDs() {
		// The state does not say to which bucket a departed node has uploaded, so only the ledger counts.
		if !n.Adopted.Uploaded(id, key, mint, maxt, safe) {
			return ""
		}
	}
	return bucket
}
