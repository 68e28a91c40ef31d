// Package rewrite replaces blocks in the bucket. A Compactor merges several blocks into one, and an Eraser removes
// deleted series. Both upload and verify the output before they mark its inputs for deletion. Package compaction
// decides when they run on a node.
//
// An output has its inputs' whole time range, so that it covers them in the catalogue, and lists its own ID as a
// further source. It thus precedes its inputs and Thanos' output from the same inputs (catalogue.Block.Precedes), even
// if it only omits deleted series.
//
// # Files
//
//   - the shared steps, from the download to the marks: rewrite.go; the output's record of its content: content.go
//   - compaction: compactor.go
//   - erasure, and the reasons why a block is left: eraser.go
//   - the record of the blocks whose expiries of series_retention are done: expiry.go
package rewrite
