package read

import (
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
)

// A KeptStore describes one tenant in a departed node's store, whose blocks this node has added to its own tenant.
type KeptStore struct {
	ID []byte
	// Custody is the revision at which this node became the store's custodian.
	Custody uint64
	// Opened is false while the tenant may lack the samples of an intact block.
	Opened bool
	// Gaps are the times that the departed store lacked, and the times of the blocks that were not added.
	Gaps []tsdb.Gap
	// NoticedBefore is the Gap.Noticed of this node's last loss before it compared all blocks with its tenants.
	NoticedBefore int64
}

// SharesLoss reports whether a gap of this node's own tenant may include the added blocks. They are durable, so a power
// cut loses none of them.
func (k KeptStore) SharesLoss(own tsdb.Gap) bool {
	return !own.PowerCut && own.Noticed > k.NoticedBefore
}

// Status returns the departed store's status, given the status of this node's own tenant.
func (k KeptStore) Status(own tsdb.Status) tsdb.Status {
	status := tsdb.Status{Replayed: k.Opened && own.Replayed, Gaps: k.Gaps}
	for _, g := range own.Gaps {
		if k.SharesLoss(g) {
			status.Gaps = tsdb.AddGap(status.Gaps, g)
		}
	}
	return status
}

// Answer returns Status as the message that members exchange.
func (k KeptStore) Answer(own tsdb.Status) *peerpb.StoreAnswer {
	out := StoreAnswer(k.ID, k.Status(own))
	out.Custody = k.Custody
	return out
}

// KeptStores returns a tenant's KeptStore for each departed store that this node keeps. Call it before the tenant is
// opened for a read, because a block that is added afterwards must count as a gap.
type KeptStores func(tsdb.Key) []KeptStore
