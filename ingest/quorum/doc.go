// Package quorum sends a batch to the replicas of its series, and counts their answers until every sample
// has a verdict.
//
//	Batch ─▶ route ─▶ plan ─▶ shares ═══▶ replicas
//	                            answers ─▶ tracker ─▶ Result
//
// # When parts of a write are sent again
//
// Nodes learn of a change of slots at slightly different times, and replicas may disagree about
// the series limit. A write handles this itself, in this order, so that senders do not have to
// repeat their requests:
//
//  1. Previous view (package view): after slots have moved, every node writes by the table
//     before the change for a moment, and accepts shares by it a little longer. Mostly nobody
//     notices the move.
//  2. Stale series (reroute.go): a replica that has seen a newer table refuses the series that
//     have moved. The write routes them again as soon as this node has seen the change, unless the
//     other replicas form the quorum before. A replica that has not seen the revision that a share
//     needs waits for it a second. Then it gets the series that it can judge at once, and the
//     others for another second (behind.go).
//  3. Limit conflict (serieslimit.go): if one replica has stored a new series, another has
//     refused it because of the series limit, and the rest do not answer, the replicas are asked
//     once more, now with the hint that another replica holds the series. If one still refuses,
//     the series is refused for good.
//  4. Uncount (serieslimit.go): if a new series was refused because of the series limit although
//     one replica has stored it, the replicas are told not to count it.
//
// A sample that still lacks its quorum is left to the sender, unless a quorum of replicas is done
// with it: some have stored it, and others hold another value at its time. Then it is refused for good
// (tracker.refuseSettled).
//
// # What a replica misses
//
// Each share ends with one answer, perhaps after that to its write. If it does not say that the
// store has the samples, their minutes are noted (missed.go), and the store fetches them
// from the other replicas (api/repair). Only a share that came too early is sent again.
package quorum
