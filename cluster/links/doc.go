// Package links detects partial failures of a node: broken links, a hung disk and a stale control state.
//
// In each round, a Monitor pings every member over the connection that also carries samples. Both directions of a
// ping carry the sender's condition. The findings go to the leader, which decides who is impaired (package health).
// The Monitor itself makes the decisions that cannot rely on the leader:
//
//	link.go        whether a link is broken, and whether queries wait for a member
//	disk.go        whether this node's disk hangs
//	readiness.go   whether this node is stale, and whether it leaves the load balancer
//	leadership.go  whether this node abandons its term
//
// Time is counted in rounds, so a process that was paused blames no peer. Nothing here accesses the disk.
//
// # When a link is broken
//
// A link is broken if 13 of the last 15 seconds had no response to a ping, or 12 of 30 if the failures are
// intermittent. It counts as working about 15 seconds after its repair, or a minute after intermittent failures. The
// leader impairs one of its ends: the node with more broken or lossy links, and otherwise a draining node or a
// follower. A node whose links already work again, as after a pause, stays ready. A refused connection counts as a
// stopped process, not as a broken link.
//
// If most voters cannot call the leader, another leads within 20 seconds. Queries that do not need a silent member
// wait for it less than 3 seconds. An impaired node loses its vote, its slots, its rules and its uploads like a node
// that is down. All of this needs release 0.7.0 on every member.
package links
