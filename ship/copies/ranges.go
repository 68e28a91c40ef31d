package copies

import (
	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
)

// Ranges reports which time ranges of a node's storage are in the bucket.
type Ranges struct {
	// Copies is nil without a bucket.
	Copies  *Copies
	DB      *tsdb.DB
	Adopted *adopted.Stores
}

// ShippedTo implements read.ShippedTo. It returns the ID of the bucket if all of this node's samples
// of the tenant in [mint, maxt] have been uploaded to it, and "" otherwise.
func (r Ranges) ShippedTo(key tsdb.Key, mint, maxt int64) string {
	if r.Copies == nil {
		return ""
	}
	bucket := r.Copies.objects.ID() // empty until the bucket is identified; until then, the ledger may refer to another bucket
	if bucket == "" || !r.DB.Uploaded(key, bucket, mint, maxt) {
		return ""
	}
	uploaded := func(block ulid.ULID) bool { return r.Copies.Uploaded(key, block) }
	for _, id := range r.Adopted.StoreIDs() {
		// This node also keeps blocks that it took over from removed nodes. The control state does not record
		// which bucket those nodes uploaded to, so such a block counts as uploaded only if this node's own
		// record of uploads lists it.
		if !r.Adopted.Uploaded(id, key, mint, maxt, uploaded) {
			return ""
		}
	}
	return bucket
}

// ServedFrom is like ShippedTo, but only for samples that a Store Gateway has had time to load.
func (r Ranges) ServedFrom(key tsdb.Key, mint, maxt int64) string {
	if !r.DB.Shipped(key, mint, maxt) {
		return ""
	}
	return r.ShippedTo(key, mint, maxt)
}
