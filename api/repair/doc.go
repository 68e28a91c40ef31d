// Package repair lets the replicas of a slot fetch from each other what they lack.
//
//	coordinator of a write           a store that it did not reach
//	notes the minutes (ingest)  ──▶  Healer asks for them (Missed)
//	                                 compares them with each replica (Digests)
//	                                 fetches what differs (Read.Select), as a block
//	forgets the minutes         ◀──  names the list that it has worked off
//
// Why a store missed something does not matter: a restart, a frozen process and a cut
// connection are the same. Notes survive a restart. Those of a node that is lost are found by the
// check of closed windows. What a store has refused it remembers itself (refusals.go).
//
// This is what happens after a crash of the store that fetches: before a block is complete, the
// next start removes it (tsdb.AddBlock); after that the samples are there, and are not fetched
// again. It asks for the same list anew, because the coordinators keep it until it is worked off.
//
// A closed epoch that lacks copies gets targets from the leader. The Backfiller of each target fetches the
// epoch in the same way (holders.go), and records its progress in watermarks.
package repair
