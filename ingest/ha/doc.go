// Package ha stores one copy of what identical senders send, such as a pair of Prometheus servers. Package
// sendergroup defines group, preferred sender and standby.
//
// Series lose their replica label when they are read (wire.Grouping). Then each sample has one of four fates:
//
//	covered                                                      acknowledged, not stored
//	of the preferred sender, or of a group that has none yet     stored at once
//	of a standby, and older than the tenant's failover           stored
//	of a standby, and younger                                    waits: the answer is 503
//
// A sample is covered if a quorum of its series' replicas holds samples of another sender that leave out no scrape
// at its time, or one that is within 0.4 scrape intervals of it (replica/coverage.go). A stale marker is also covered
// while a standby still scrapes the series (replica/lastasked.go). The replicas are asked about all samples of
// standbys, but only about the stale markers of a preferred sender, and about its late samples of times at which
// another sender may have stored some (fills.go). Nothing waits in this
// process: the standby keeps the request and repeats it. The age counts from the sample's time, so a standby
// is not held back further with each request, however many of its series are its own. Only after a pause does it
// wait for failover whatever the age, so that the preferred sender can bring its backlog too (replica/standbys.go).
//
// # Who is preferred
//
// The first sender of a group is. The node that takes a standby's writes sees how many of them the
// preferred sender leaves uncovered, and proposes the standby if that is most (choice.go). Heartbeats carry
// nothing of it.
//
// No sample depends on the choice being right, or the same on all nodes: a sample is dropped only for
// samples that a quorum holds. A replica that has restarted reads its stored samples (replica/storedcoverage.go).
package ha
