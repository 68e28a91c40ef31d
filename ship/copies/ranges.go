package copies

import (
	"github.com/muster-metrics/muster/tsdb"
)

// Ranges reports which time ranges of a node's storage are in the bucket.
type Ranges struct {
	// Copies is nil without a bucket.
	Copies *Copies
	DB     *tsdb.DB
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
	return bucket
}

// ServedFrom is like ShippedTo, but only for samples that a Store Gateway has had time to load.
func (r Ranges) ServedFrom(key tsdb.Key, mint, maxt int64) string {
	if !r.DB.Shipped(key, mint, maxt) {
		return ""
	}
	return r.ShippedTo(key, mint, maxt)
}
