package adopted

import (
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// A Bucket decides which adopted blocks must stay for an upload.
type Bucket interface {
	// MustShip reports whether this node must upload a tenant's blocks in a store.
	MustShip(StoreID, tsdb.Key) bool
	// MustKeep reports whether a block of a store must stay, although it has expired.
	MustKeep(id StoreID, key tsdb.Key, block ulid.ULID) bool
}

func (c *Config) mustShip(id StoreID, key tsdb.Key) bool {
	return c.Bucket != nil && c.Bucket.MustShip(id, key)
}

// A Folder is the directory of one tenant's blocks in a store taken over from a departed node.
type Folder struct {
	Store StoreID
	Key   tsdb.Key
	Dir   string
}

// FoldersToShip returns the tenant directories whose blocks this node must upload, in all
// completely transferred stores.
func (s *Stores) FoldersToShip() (out []Folder) {
	for _, id := range s.StoreIDs() {
		for _, key := range s.Keys(id) {
			if s.Sealed(id) != nil && s.cfg.mustShip(id, key) {
				out = append(out, Folder{id, key, s.Path(id, key)})
			}
		}
	}
	return out
}

// Uploaded reports whether the uploaded callback returns true for each of the tenant's blocks in
// the store that overlaps [mint, maxt].
func (s *Stores) Uploaded(id StoreID, key tsdb.Key, mint, maxt int64, uploaded func(ulid.ULID) bool) bool {
	return !slices.ContainsFunc(s.within(id, key, mint, maxt), func(b blockdir.Block) bool { return !uploaded(b.ULID) })
}

// awaitsUpload reports whether a readable block must be kept because its samples may not be in the
// bucket yet.
func (s *Stores) awaitsUpload(id StoreID, key tsdb.Key, block ulid.ULID) bool {
	s.mu.RLock()
	of := s.stores[id]
	readable := of != nil && of.seal != nil && of.has(key, block)
	s.mu.RUnlock()
	return readable && s.cfg.Bucket != nil && s.cfg.Bucket.MustKeep(id, key, block)
}

// storeAwaitsUpload reports whether any block of a store is waiting for upload.
func (s *Stores) storeAwaitsUpload(id StoreID) bool {
	return slices.ContainsFunc(s.Keys(id), func(key tsdb.Key) bool {
		return slices.ContainsFunc(s.Blocks(id, key), func(b blockdir.Block) bool { return s.awaitsUpload(id, key, b.ULID) })
	})
}
