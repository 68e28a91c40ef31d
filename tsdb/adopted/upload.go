package adopted

import (
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// A Folder holds one tenant's blocks of a store.
type Folder struct {
	Store StoreID
	Key   tsdb.Key
	Dir   string
}

// FoldersToShip returns the folders of sealed stores whose blocks this node has to upload.
func (s *Stores) FoldersToShip() (out []Folder) {
	for _, id := range s.StoreIDs() {
		for _, key := range s.Keys(id) {
			if s.Sealed(id) != nil && s.cfg.MustShip(id, key) {
				out = append(out, Folder{id, key, s.Path(id, key)})
			}
		}
	}
	return out
}

// Uploaded reports whether uploaded returns true for each of a store's blocks with samples in [mint, maxt].
func (s *Stores) Uploaded(id StoreID, key tsdb.Key, mint, maxt int64, uploaded func(ulid.ULID) bool) bool {
	return !slices.ContainsFunc(s.within(id, key, mint, maxt), func(b blockdir.Block) bool { return !uploaded(b.ULID) })
}

// awaitsUpload reports whether a readable block must stay because the bucket may lack its samples.
func (s *Stores) awaitsUpload(id StoreID, key tsdb.Key, block ulid.ULID) bool {
	s.mu.RLock()
	of := s.stores[id]
	readable := of != nil && of.seal != nil && of.has(key, block)
	s.mu.RUnlock()
	return readable && s.cfg.MustShip(id, key) && !s.cfg.Ledger.Safe(key.Tenant, key.Incarnation, block)
}

// storeAwaitsUpload reports whether awaitsUpload holds for any block of a store.
func (s *Stores) storeAwaitsUpload(id StoreID) bool {
	return slices.ContainsFunc(s.Keys(id), func(key tsdb.Key) bool {
		return slices.ContainsFunc(s.Blocks(id, key), func(b blockdir.Block) bool { return s.awaitsUpload(id, key, b.ULID) })
	})
}
