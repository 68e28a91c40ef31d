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
// An impaired node still serves requests: if it exited, a stall of shared storage would stop every node. Requests
// are not relayed around a broken link, because each would need a second path, so one broken link takes a whole node
// out of service. Credentials have no leases, because writes would then need a leader.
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
// that is down.
//
// # Readiness
//
// A node becomes unready only while a peer vouches: that peer is ready, and the leader has just reported that most
// members are too. A vouch expires after ten seconds, before any fault reaches its limit, so a common fault removes no
// node. A node that is cut off receives no vouches, and decides by its write quorums instead.
//
// A node rechecks its links before it leaves the load balancer, because the leader's verdict outlasts a pause, or the
// leader itself. One of its links to a running member must still fail. If it has no leader, a peer must have vouched
// for five seconds without interruption.
//
// # Leadership
//
// A leader abandons its term by dropping that term's Raft messages, because a leadership transfer needs Raft's main
// loop, which waits for the disk. It then stays out of elections for 15 seconds. If no other voter can win, the cluster
// has no leader for that long, so a node does this at most every two minutes.
//
// # Queries
//
// Queries still ask all replicas, because gaps arrive at the end of a response, and conflicts need every vote. They
// stop waiting for a minority whose pings are overdue, and run again with those members if the result is uncertain.
package links
