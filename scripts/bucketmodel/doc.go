// Package bucketmodel tests that queries and the status report exactly the losses in the bucket. A seed chooses steps
// for a complete single node and its copies, which run on a virtual clock with in-memory buckets. The model decodes
// each block that arrives in a bucket, and so knows the samples without muster's bookkeeping.
//
// # Invariants
//
//  1. After each listing, a result that lacks an uploaded sample, which nobody has deleted, is not complete.
//  2. Once the faults have ended, and every vanished block has returned or has been uploaded again, no loss is reported.
//     A new upload may lack deleted samples, unless the node's retention had removed them.
//
// A node must know of its own uploads, of the blocks in each bucket that it has listed, and of the blocks that
// earlier catalogues in that bucket could have had. This leaves two kinds of another instance's uploads, of which a
// restored or copied directory finds no evidence: blocks in a bucket that it has not listed since, and blocks that have
// vanished before any catalogue was written.
//
// # Extending the model
//
// A step is an entry of the table in steps_test.go, with the effects that some seed must observe. A step that removes
// samples on purpose, such as a retention, adds a predicate to world.removals.
package bucketmodel
