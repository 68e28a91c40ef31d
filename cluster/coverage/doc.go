// Package coverage decides whether the available copies of a slot's history contain every
// acknowledged sample. Queries, the cluster status, `cluster verify` and the leader's safety checks
// all use View.Judge, so they cannot disagree. Only their input differs: a query uses the members'
// responses, and the status uses their heartbeats. All functions are pure.
//
// Package ring defines slots, stores and epochs. This package adds these terms:
//
//   - A copy is a store's data on one node: the store's own node, or a custodian. A custodian is a
//     node to which an older release gave the blocks of a departed store.
//   - A gap is a time range in which a copy may be missing samples.
//   - A target is a store that restores a replica of a closed epoch with too few replicas. It copies from
//     newest to oldest, and its watermark is the oldest time that it has reached.
//   - A holder is a replica or a target of an epoch.
//   - A silent node is a node that is not responding.
//
// The files are:
//
//	source.go     which stores may have a tenant's samples
//	judge.go      the verdict for each part of a source
//	bucket.go     which samples may never reach the bucket
//	refill.go     whether a replica has repaired a gap or its missed writes
//	voters.go     how many replicas are absent from a vote on conflicting values
//	recovery.go   sources and verdicts for the time that a cluster recovery lost
//	tolerance.go  how many nodes may fail
//	targets.go    which stores copy under-replicated epochs
//	answer.go     conversion of a read response to a Copy
//	report.go     a bounded summary of a store's gaps for heartbeats
package coverage
