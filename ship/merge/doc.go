// Package merge merges the blocks that several nodes have for one tenant and time range into one
// block for the bucket.
//
// An input block is either waiting for upload or shipped, meaning that the bucket has its samples.
// The output has each series to which the waiting blocks add a sample. It repeats the shipped samples of
// such a series (repeat.go), because a Thanos Querier takes overlapping chunks for replicas, and skips
// the samples of one while it follows another. A chunk with only the late samples would hide the others until
// compaction. A value is repeated only if a write quorum has it or it has won a vote, because a local block may hold an
// outvoted value that was never uploaded. A chunk that is identical on all nodes and overlaps no other chunk is copied
// without decoding.
//
// The output becomes the only long-term copy of its samples, so Write verifies it in three steps:
//
//   - Each input must deliver at least as many samples as its meta.json lists.
//   - Each series that needed merging is decoded again and compared with the inputs (verify.go).
//   - The finished block is read back, and must have exactly the labels and chunks that passed the
//     second step.
package merge
