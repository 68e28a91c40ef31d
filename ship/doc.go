// Package ship uploads finished blocks to object storage, once, and remembers which are there.
//
// A block is a directory named by its ULID with chunks, index and meta.json. The TSDB renames
// it into place when it is complete, and never changes it. Each block has four states:
//
//	on disk    The bucket has nothing of it. After a crash the next scan finds it. It is read
//	           completely before the upload, so that no damaged block gets there.
//	partial    Chunks, then the index are uploaded. Readers ignore a directory without
//	           meta.json. After a crash the next scan uploads everything again; an object
//	           of a block always has the same name and content.
//	in bucket  meta.json was uploaded, as the last object. After a crash the next scan finds
//	           it, verifies the block and uploads nothing.
//	safe       meta.json was read back and is ours, every object has its size, and the ledger
//	           has noted the block on the disk. Only now may the TSDB delete it.
//
// A block that was fetched from other replicas is safe without an upload if its meta.json says that
// this bucket has its samples (blockdir.MarkShipped).
//
// If series of a block have a label that the block's own meta.json sets, such as tenant_id, a
// copy of the block is uploaded in which that label has another name (renamed.go).
//
// A block is never uploaded again once its meta.json was seen. If that or an object differs
// from ours, the block is not safe, and an error is counted.
//
// The ledger is true of one bucket only, which a marker object identifies (identity.go). A scan with
// work to do begins with a test write (monitor.go), and uploads nothing if that fails.
package ship
