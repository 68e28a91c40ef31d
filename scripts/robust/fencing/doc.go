// Package fencing tests writes and queries while slots move between nodes and nodes are frozen,
// partitioned or killed. It checks every write response and query result. A slot is a shard of the
// series hash space, an epoch is a period in which a slot has the same replicas, and a node's fence
// refuses writes that were routed by an outdated slot table.
//
//	scenarios.go    the scenarios: which nodes fail and which slots move
//	run.go          setup, load and teardown of a scenario
//	moves.go        moves slots to other nodes
//	readers.go      queries every node continuously
//	slothistory.go  records the replicas of each slot over time
//	check.go        checks the writes and the contents of each store
//
// Coordinators (nodes that receive writes) are frozen with requests in flight, replicas are
// disconnected in one or both directions, a minority keeps writing with the old slot table, and all
// voters are killed during a move. A returning node reconnects to the leader last, so that replicas
// must refuse its stale writes. Every node receives writes and queries throughout.
//
// The following are reported as failures:
//
//   - a query result is marked complete but is missing a sample that was acknowledged before the
//     query;
//   - an incomplete result does not name the missing slots and nodes;
//   - a series is refused although its slot has not moved and a quorum of the slot's replicas is
//     reachable;
//   - a node that cannot know that an epoch is closed acknowledges a write in that epoch;
//   - a store has samples that were written after it gave their slot away.
//
// A scenario in which no fence refused a write has tested nothing, and also fails.
package fencing
