// Package peer transports shares between the members of a cluster. A share is the part of a write
// that goes to one store, and a store is the data of one member.
//
//	Sender ─▶ peer ─────────▶ stream ═══════════▶ Register ─▶ store function
//	          one per store   a few per store     of the other member
//
// Each share gets exactly one result. If its peer is unavailable, the share fails immediately and
// is not retried, so that a write never waits for a node that is down; the peer fetches the samples
// later. A peer that is merely slow still receives its queued shares after their writes have been
// acknowledged.
//
// Memory is limited per peer, and each tenant may use only a fraction of that limit. A peer that
// hangs therefore does not affect other peers, and a tenant whose storage hangs on a peer does not
// block other tenants.
package peer
