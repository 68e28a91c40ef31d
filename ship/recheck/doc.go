// Package recheck tells damaged blocks from passing errors of the bucket.
//
// A failed read makes its block a suspect. The node repeats the read, and the failure is confirmed if it recurs while
// the bucket works otherwise. The node then keeps repeating the read until it succeeds.
//
// Suspects are only in memory. The catalogue records confirmed damage, which the node that lists the bucket verifies
// again after a restart.
//
// A read is repeated after 65 seconds, and then at least every four minutes; after a failed compaction, erasure or
// deletion, the whole block is verified. Damage counts as a loss once the node that lists the bucket has found it
// too, and until that node has verified the whole block. A listing with new faults is repeated before it counts, and
// again after a minute.
package recheck
