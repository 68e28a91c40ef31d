// Package ring implements a ring's slot table and its rules: which stores hold and used to hold
// each slot, which writes a receiver refuses, when an epoch may be closed, and when a query result
// is complete. The package uses no clock, disk or network; revisions and times are passed as
// arguments. docs/decisions explains why the table is committed through Raft instead of being
// computed by each node.
//
// # Terms
//
//   - A ring is a group of nodes that stores the series of some tenants.
//   - A slot is a partition of a ring's series, chosen by hash.
//   - A store is a node's data directory, identified by a number. A slot's replicas are stores.
//   - A revision is a version number of the control state.
//   - An epoch is a period in which a slot's replicas and write quorum do not change.
//   - A store announces a revision once it has no writes in progress under older revisions.
//   - The fence is the receiver's check that refuses writes routed by an outdated table.
//   - A target is a store that copies a closed epoch.
//
// # Epochs
//
//	                join of n4 commits at revision 41
//	                     │
//	slot 7  {n1 n2 n3} ──┤── {n1 n2 n4} ─────────▶ revisions
//	        from 12      │   Changed 41
//	                     │
//	        the old epoch has ended; it is closed once enough of n1 n2 n3
//	        have announced 41 or later, so that no write can start in it
//
// Until the old epoch is closed, senders and receivers that have not seen revision 41 keep
// acknowledging writes in it. A read therefore queries both the old and the new replicas for the
// time between revision 41 and the closing:
//
//	time       Begin             End                ClosedAt
//	old epoch  ├─ writes start ──┼─ by old tables ──┤
//	new epoch                    ├─ writes start ────────────▶
//
// A read needs a table that was the latest committed table at some moment after the read started (a
// Barrier). With an older table it could miss the new replicas, and the old replicas' responses
// would not reveal that.
//
// For example, a slot moves from nodes 1, 2, 3 to 1, 2, 4, and nodes 1 and 4 acknowledge a write. A reader with the
// old table that reaches nodes 2 and 3 would see a quorum, and report a complete result without that sample.
//
// # Changing a table
//
// Plan computes the replicas that each slot should have, NextSteps moves each slot one replica
// closer to that plan, and Apply applies the steps. The tests in model_*_test.go explore every
// interleaving of a write with such changes. They also break each rule on purpose, to show that the
// model detects it.
//
// # Automatic shards
//
// Once a tenant's shards reach every node, or are enough for three on each, it gets all slots, unless each node is
// within 5 % or 2,500 series of its share (Table.EvenShards). That is its last move. Every move slows appends down,
// because the remaining and the new series no longer lie in memory in the order of their requests. Tenants that become
// uneven without growing, such as after a join, move one at a time.
//
// Larger automatic shards would put a tenant on fewer nodes, but would load the nodes less evenly.
//
// # Why slots are committed, and belong to stores
//
// Other receivers compute a series' replicas from a node list, which nodes update at different times, so a write can be
// refused, or stored where no query looks. With a table in Raft, a replica refuses only series whose slot has changed
// since the write was routed, and a query can verify from each slot's history that it read enough replicas. A change
// moves exactly the planned slots, and releases cannot disagree on placement, because only the leader computes it. The
// table takes 200 KiB for 4,096 slots, and a move about 50 bytes of Raft log. A ring with few series can be unbalanced
// by one slot.
//
// If an address or a name identified a replica, a node that returns with an empty disk would count towards a read
// quorum. Slots therefore belong to stores, which are data directories with a random ID, at four bytes per replica in
// the table. A node refuses writes addressed to another store, and every response identifies its store. A known node
// with an empty directory can join only with --replace, which declares the old store lost.
package ring
