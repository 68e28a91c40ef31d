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
//     begun. It records a new block ID in the bucket (layout.Uploads), and confirms that the tenant still
//     exists. An impaired node makes no offers, and builds only the windows that no other node offers.
//  3. It reads all members' blocks of the window, writes the series that have unshipped
//     samples as one block, and verifies that block against its inputs (package merge). If series have
//     exported_ labels, it splits the block by their form, and repeats step 2 for the parts.
//  4. It uploads the block, with meta.json last, and reads meta.json and the object sizes back.
//  5. It notifies each member of the waiting blocks that it has read to the end, and the member adds
//     them to its ledger. Of a longer block, only the part in the window is shipped (parts.go).
//
// After a crash before meta.json is uploaded, all blocks still wait. Readers ignore the partial
// block, and a listing.Sweeper or a Thanos Compactor removes it. After a later crash or a lost notification,
// the next builder subtracts the blocks that are already shipped, and at worst uploads the window twice.
//
// A member that is down or uses another bucket is left out, and ships its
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
//
// # The ledger's file
//
// ledger/uploads lists the local blocks whose samples are in the bucket. Each line is a CRC-32C in eight hex digits,
// a space, and the JSON object that it covers:
//
//   - tenant, incarnation, block: the tenant and the local block's ULID
//   - uploaded: when the bucket had all its samples, in RFC 3339; the zero time for empty and fetched blocks
//   - verified: when the line was written
//   - merged: the samples are in blocks with other ULIDs
//   - fetched: the block was copied from replicas that had already uploaded its samples
//   - lost, losses, loss_ms: the block awaits another upload after a loss, or, if losses is 0, the rest of a partial
//     first upload; the number of losses, which restarts at 1 when a time range is lost for the first time; when the
//     last was noticed
//   - waiting, ever_lost: the time ranges that await an upload, and all that have had a loss, each with min_time and
//     exclusive max_time
//   - repeated: the time ranges that another member has uploaded again, each with uploaded_ms
//   - waiting_block: the block's ID while lost is true, in the lines of releases up to 0.9.0; block is then zero
//   - upload: the line describes a block that this node has uploaded, as in the catalogue
//
// A merged local block gets the earliest uploaded and the latest verified of its inputs.
//
// Lines are appended, and the file is rewritten when most of them refer to deleted blocks. A corrupt line is dropped,
// and its block awaits an upload again. The ledger is valid for one bucket: ledger/bucket.json has that bucket's id,
// the time of its first use as since_ms, and a hash of its settings as location.
//
// # Files
//
//   - finding the waiting blocks: shipper.go, scan.go, scanerrors.go
//   - when a window is due, and which node builds it: schedule.go
//   - building and uploading a window: shiptenant.go, build.go, content.go; waiting for replicas: voters.go
//   - requests between members: members.go, notify.go
//   - the ledger: ledger.go, parts.go, settled.go, localmerge.go, formerbuckets.go
//   - uploads after a loss: reupload.go
//   - the bucket's health and identity: monitor.go, identity.go
//
// The other jobs in the bucket have their own packages: listing, importer and rewrite. All share package layout.
package ship
