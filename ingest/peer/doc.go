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
//
// A tenant may also have only 32 replication requests in flight per node.
//
// # Compression
//
// Every sample carries all its labels, and TLS encrypts, copies and decrypts each byte. Compression reduces a sample
// with ten labels from 286 bytes to a ninth, and CPU time by a seventh (pack.go). The format is S2, which compresses
// 4.9 GB/s. Snappy is as fast, but its output is 50 % larger. zstd's output is a third smaller but takes five times
// as long.
//
// Memory for the decompressed size is reserved before decompression. Queued shares are held compressed, but count
// against their limits with their full size.
//
// Two alternatives are not worth their complexity. Replacing the labels of known series with a 128-bit hash saves 6
// % of the CPU time on three and on nine nodes, but a share with one new series takes two round trips. One message
// for several tenants' shares saves nothing measurable, because gRPC already combines writes.
package peer
