// Package evictmoved frees the memory of series whose slots have moved to other nodes.
//
// A slot is a hash range of a ring, and the unit in which series are assigned to nodes. After a
// slot has moved away, its series receive no more samples here, but would stay in the head until
// the next head compaction. The Evictor has the TSDB write them to a block earlier.
package evictmoved
