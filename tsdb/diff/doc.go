// Package diff compares the samples of a tenant's replicas, and writes the samples that one replica
// is missing.
//
//	Digest    the number of samples in a minute, and the sum of their hashes
//	Conflict  a timestamp for which replicas have different values
//	Missing   the samples that another replica has and this replica does not, written as blocks
//
// All three are independent of the order in which samples arrived and of how samples are split into
// chunks and blocks.
//
// Missing copies a chunk without decoding it if this replica has no samples in the chunk's
// time range and no other chunk overlaps that range. ChunkDigestOf is a cheaper comparison that
// recognizes replicas with identical chunks.
package diff
