package admin

import "github.com/muster-metrics/muster/ship/rewrite"

// Erasures lists the tenants whose blocks `muster bucket erase` searches.
type Erasures struct {
	Tenants []rewrite.Erasure `json:"tenants"`
	// Revision is the revision of the control state that the list describes.
	Revision uint64 `json:"revision"`
}

// ErasureReport is the result of `muster bucket erase` for one tenant.
type ErasureReport struct {
	// Revision is Erasures.Revision from before the search.
	Revision uint64 `json:"revision"`
	// Erased lists the deletions of which the bucket has no data.
	Erased []uint64 `json:"erased,omitempty"`
}
