// Package layout reads and writes muster's objects in the bucket, and filters deleted series out of blocks. It does
// not decide when that happens: its callers are the packages ship, listing, importer and rewrite.
//
// # Upload records
//
// Deleting a tenant must mark only the blocks that this cluster uploaded, even years later. Labels cannot identify
// these blocks: they omit the tenant's incarnation, a Compactor may remove the replica label, and older releases set
// that label to a node name that another cluster may also use. A node's ledger covers only local blocks, and is lost
// with the disk. The records cost two bucket reads and two writes per block.
//
// An upload record is a JSON object with a version, the ULIDs of one month's blocks, and the subset that may still be
// uploading. That subset lets a purge mark uploads in progress before they arrive, without marking blocks that a Thanos
// Compactor deleted long ago. Type Uploads describes the objects' names, and when they are written.
//
// For imported blocks, the store in a record's name may end in -run-N (import N uploaded them), -undo-N (import N is
// undone) or -lost-N (deletion N may have removed samples of them).
//
// # Files
//
//   - a tenant, and its time ranges: source.go, window.go
//   - a block's meta.json: meta.go, read.go; the hashes of its samples: content.go
//   - uploading and verifying a block: upload.go; downloading it: download.go; listing its files: directories.go
//   - deletion marks and no-compact marks: marker.go
//   - the records of the blocks that this cluster has uploaded: uploads.go; of imports: importrecords.go
//   - the objects that identify a bucket: identity.go
//   - deletions of series: deletions.go, deletionhash.go; finding their series in a block: remains.go
//   - copying a block without deleted series: copyblock.go
//   - the disk space and memory of a rewrite: rewritelimits.go
//   - concurrency and shared errors: each.go, semaphore.go, errors.go
package layout
