// Package importer adds the blocks of other systems to a tenant in the bucket.
//
// An import has two sides. The client finds, verifies and rewrites each block (ImportBlock), and streams it to a node.
// The node records and uploads the block (Importer). The block's ID contains a key of its source, so a repeated
// import skips the finished blocks.
//
// # Files
//
//   - the client's checks of a block's series, and its labels: labels.go (ImportBlock.Verify, checkEach)
//   - the node's checks of a stream, and the upload: importer.go (Importer.Receive)
//   - finding blocks, their keys, rewriting and sending: block.go
//   - choosing series and their tenants: select.go; choosing times: range.go; relabelling: rules.go
//   - importing again the samples that a deletion has removed: losses.go
//   - listing and undoing imports: undo.go
//
// A new check belongs in ImportBlock.checkEach if it needs the series, and in Importer.Receive if it must not trust the
// client. checkEach also visits the series that are not selected, without the added labels, and Receive parses no
// series. Package overlap compares an import with the tenant's samples.
package importer
