// Package ship uploads each finished block to object storage once, and records the uploads in a
// local file, the ledger.
//
// A block is a directory, named by its ULID, with chunks, index and meta.json. The TSDB renames it
// into place when it is complete and never modifies it. A block passes through four states:
//
//   - On disk: the block is not in the bucket. After a crash, the next scan finds it. It is fully
//     verified before the upload, so that no damaged block is uploaded.
//   - Partial: the chunks and then the index are being uploaded. Readers ignore a block without
//     meta.json. After a crash, the next scan uploads all objects again, with the same names and
//     content.
//   - In bucket: meta.json, the last object, has been uploaded. After a crash, the next scan finds
//     and verifies the block without uploading it.
//   - Safe: meta.json was read back and matches, every object has the expected size, and the ledger
//     entry is durable. Only now may the TSDB delete the block.
//
// A block fetched from other replicas is safe without an upload if its meta.json records that its
// samples are in this bucket (blockdir.MarkShipped).
//
// If a block's series have a label that collides with an external label, such as tenant_id, a copy
// of the block with that label renamed is uploaded instead (renamed.go).
//
// A block is never uploaded again once its meta.json is in the bucket. If that file or another
// object differs from the local block, the block is not safe and an error is counted.
//
// The ledger is valid for only one bucket, which is identified by a marker object (identity.go). A
// scan that has blocks to upload starts with a test write (monitor.go), and uploads nothing if that
// write fails.
package ship
