// Package simulate compares strategies for placing series on nodes, without running a cluster. It
// measures how evenly nodes are loaded, how much data a join or a removal moves, and how many
// writes node failures affect. Besides muster's slot table, it implements two strategies of other
// systems: a hash ring with many sections per node (ketama, as in Thanos Receive), and random
// tokens (as in the Dynamo family).
// For the slot table, it also places tenants of mixed sizes on their shards.
//
// Each strategy produces a Layout, which divides the key space into ranges (arcs) and assigns
// replicas to each. All results are computed from layouts, so they are comparable. All randomness
// is seeded: the same input gives the same results.
package simulate
