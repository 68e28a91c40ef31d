// Package diff compares what replicas of a tenant have, and writes what one of them lacks.
//
//	Digest     for each minute: how many samples there are, and a sum of their hashes
//	Missing    the samples of another replica that this one lacks, as blocks
//
// Both look at the series and the time of a sample, not at its value. So they do not depend on
// the order in which samples came, nor on how chunks and blocks divide them. Missing copies a
// chunk without decoding it if this replica has nothing of its time and no other chunk overlaps it.
// ChunkDigestOf is a cheaper comparison, which recognizes replicas with the same chunks.
package diff
