package ring

import "github.com/cespare/xxhash/v2"

// Key is the hash that determines a series' slot. It is the same on every node and in every
// release.
type Key uint64

// TenantHash returns the hash of a tenant ID, which KeyOf mixes into the key of each of the
// tenant's series.
func TenantHash(tenant string) uint64 { return xxhash.Sum64String(tenant) }

// KeyOf combines a TenantHash with the xxhash64 of a series' canonical label bytes, which the TSDB
// also computes. It applies the MurmurHash3 finalizer, so that the low bits, which select the slot,
// are evenly distributed.
func KeyOf(tenant, labels uint64) Key {
	k := tenant*0x9e3779b97f4a7c15 ^ labels
	k ^= k >> 33
	k *= 0xff51afd7ed558ccd
	k ^= k >> 33
	k *= 0xc4ceb9fe1a85ec53
	k ^= k >> 33
	return Key(k)
}

// Slot returns the key's slot in a table with the given number of slots, which must be a power of
// two.
func (k Key) Slot(slots int) int { return int(uint64(k) & uint64(slots-1)) }
