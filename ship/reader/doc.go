// Package reader reads series from blocks in the bucket with Prometheus' index code, and verifies the checksum of
// every table, postings list, series and chunk that it uses.
//
// Each object has a sparse, unlinked copy on disk, into which reads fetch the pages that they need (file.go). A crash
// therefore leaves nothing behind. The cache evicts whole files that no read is using (cache.go).
//
// A read of a block fetches its meta.json and the index's tables (index.go), then the matchers' postings
// (postings.go), and then series and chunks in batches (series.go). After a wrong checksum, it discards the block's
// copies and retries once. If the cache is full of files in use, it retries in turn with the other such reads, and waits
// for space (space.go). Reads that fit are not delayed.
package reader
