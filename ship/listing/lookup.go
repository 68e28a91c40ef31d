package listing

import (
	"maps"
	"slices"

	"github.com/oklog/ulid/v2"
)

// IDs returns the sorted IDs of the last listing, including those of partial blocks.
func (n *Inventory) IDs() []ulid.ULID {
	return slices.SortedFunc(maps.Keys(n.listed), ulid.ULID.Compare)
}

// HasMeta reports whether the last listing has a block's meta.json.
func (n *Inventory) HasMeta(id ulid.ULID) bool { return n.listed[id].hasMeta }

// IsMarked reports whether the last listing has a block's deletion mark.
func (n *Inventory) IsMarked(id ulid.ULID) bool { return n.listed[id].marked }

// IsDamaged reports whether a block's meta.json was corrupt or unreadable in the last listing.
func (n *Inventory) IsDamaged(id ulid.ULID) bool { return n.listed[id].damaged }

// HasEntry reports whether the Inventory has the catalogue's entry for a block.
func (n *Inventory) HasEntry(id ulid.ULID) bool {
	_, found := n.blocks[id]
	return found
}

// Forget drops a block's entry, so that the next listing reads its meta.json again.
func (n *Inventory) Forget(id ulid.ULID) { delete(n.blocks, id) }
