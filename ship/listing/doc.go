// Package listing lists the bucket, audits it for lost blocks, and marks and deletes blocks. Package cleaner decides
// when each of these runs.
//
// An Inventory builds the catalogue from a listing, and its Audit compares that with the blocks that should exist. A
// Purger marks the blocks of deleted tenants, and blocks past their retention. A Sweeper deletes marked blocks after
// a delay.
//
// # Files
//
//   - listing the bucket: inventory.go, lookup.go; a block's owner, and the blocks that cover it: lineage.go
//   - the audit, and its missing and damaged blocks: audit.go, losses.go, formerbuckets.go
//   - confirming a fault before it counts: suspicion.go
//   - proofs that end a loss: lossproof.go, importproof.go, erasedby.go
//   - whether this cluster may destroy a block: ownership.go
//   - marking blocks: purger.go, retention.go; withdrawing marks: withdrawal.go
//   - deleting blocks: sweeper.go; verifying their replacements first: replacement.go
//
// # Lost blocks
//
// A loss ends only if the block returns, or on one of these proofs:
//
//   - Other blocks have exactly its sources, or all samples of the up to 128 local blocks from which it was built,
//     except for samples that this cluster has deleted.
//   - Other blocks have the same series and timestamps, according to a hash. For uploads without a hash, as in blocks
//     of Thanos or of 0.7.0, the same time range and number of samples must suffice. Imports also need the same values.
//   - All its sources were imported, and have been imported again under the same keys (importproof.go).
//   - The nodes had no gap in that time, and the samples that they have uploaded again or erased for deletions add up
//     to at least its number. Deleted samples count once the nodes have erased them.
//
// An upload after a loss extends the local retention only once for each two-hour range. A damaged block is marked
// when new blocks have all its samples. After a restore or take-over, the blocks in the former instance's last
// catalogue are expected too; its later uploads can vanish unnoticed until the next listing.
package listing
