// Package quorum sends a batch to the replicas of its series, and counts their responses until
// every sample has a verdict: acknowledged, refused permanently, or deferred for the sender to
// retry. The series that go to one replica's store form a share.
//
//	Batch ─▶ route ─▶ plan ─▶ shares ═══▶ replicas
//	                          responses ─▶ tracker ─▶ Result
//
// # Retries within a write
//
// Nodes see changes to the slot table at slightly different times, and replicas may disagree about
// the series limit. A write handles these cases itself, in the following order, so that senders do
// not have to retry:
//
//   - Previous view (package view): after slots have moved, every node briefly keeps routing with
//     the previous table, and accepts shares routed with it a little longer. This hides most moves.
//   - Stale series (reroute.go): a replica with a newer table refuses the series that have moved.
//     The write reroutes them as soon as this node has seen the change, unless the other replicas
//     form a quorum first. A replica that has not seen the revision that a share needs waits one
//     second for it. The share is then resent in two parts: the series that the replica can store
//     immediately, and the rest, for which it waits another second (behind.go).
//   - Limit conflict (serieslimit.go): if one replica has stored a new series, another has refused
//     it because of the series limit, and the rest do not respond, the series is resent with a flag
//     that another replica has stored it. If a replica still refuses it, the series is refused
//     permanently.
//   - Uncount (serieslimit.go): if a new series was refused because of the series limit although
//     one replica has stored it, the replicas are told not to count it against the limit.
//
// A node that has heard no other replica for a minute stores its own share only after one has responded (ownshare.go).
//
// A sample that still has no quorum is deferred, unless a quorum of replicas has some value at its
// timestamp, either this sample's or a conflicting one. In that case it is refused permanently
// (tracker.refuseSettled).
//
// # Missed samples
//
// Each share gets exactly one result, possibly after its write has completed. Unless the result
// confirms that the store has the samples, their timestamps are recorded as minutes to repair
// (missed.go), and the store later fetches the samples from the other replicas (cluster/repair). A
// share is resent only if the replica had not yet seen the revision that the share needs.
package quorum
