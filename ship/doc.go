// Package ship uploads one copy of each tenant's samples to object storage, and records in a local
// file, the ledger, which local blocks the bucket covers.
//
// A local block is waiting until the ledger has it, and then shipped. A block is shipped only if the
// bucket has each of its samples, except those of final deletions, which no upload contains.
// Only shipped blocks may be deleted. Safety depends on nothing else:
// if two nodes upload the same samples, that costs bytes but loses nothing.
//
// A window is the time range of a block. One node, the builder, uploads a tenant's window for all
// members:
//
//  1. Once a window is due, each node that has a waiting block in it asks the other members which
//     windows they offer to build (schedule.go).
//  2. The builder is the first of these nodes by a hash of tenant, window and node, unless another has
//     begun. It records a new block ID in the bucket (uploads.go), and confirms that the tenant still
//     exists. An impaired node makes no offers, and builds only the windows that no other node offers.
//  3. It reads all members' blocks of the window, writes the series that have unshipped
//     samples as one block, and verifies that block against its inputs (package merge). If series have
//     exported_ labels, it splits the block by their form, and repeats step 2 for the parts.
//  4. It uploads the block, with meta.json last, and reads meta.json and the object sizes back.
//  5. It notifies each member of the waiting blocks that it has read to the end, and the member adds
//     them to its ledger. Of a longer block, only the part in the window is shipped (parts.go).
//
// After a crash before meta.json is uploaded, all blocks still wait. Readers ignore the partial
// block, and a Sweeper or a Thanos Compactor removes it. After a later crash or a lost notification,
// the next builder subtracts the blocks that are already shipped, and at worst uploads the window twice.
//
// A member that is down, runs an older release or uses another bucket is left out, and ships its
// blocks itself. If the absent members form a write quorum, the builder waits a day for them, because
// it may only have a value that they refused.
//
// A block fetched from other replicas is shipped without an upload if its meta.json
// records that its samples are in this bucket (blockdir.MarkShipped). So is a block into which the node
// has merged shipped blocks (localmerge.go).
//
// The ledger is valid for only one bucket, which is identified by a marker object (identity.go). A
// scan that has windows to build starts with a test write (monitor.go), and uploads nothing if that
// write fails.
package ship
