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
package links
