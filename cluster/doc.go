// Package cluster runs a node as a member of a cluster. The members agree on the control
// state through Raft, and tell each other how they are through heartbeats.
//
// The control state (package state) is a value: members and their stores, rings with their
// slot tables, tenants, tokens, settings. Applying a command to it is pure. A change takes
// this way:
//
//	Propose ──▶ leader ──▶ Raft's log ──▶ FSM on every node
//	 any node    once       bolt, fsync     │ 1 next state, pure
//	                                        │ 2 its revision is recorded, fsync
//	                                        │ 3 one pointer is swapped: State()
//	                                        │ 4 watchers get old, new, keys
//	                                        ▼ 5 the revision counts as applied
//	answer ◀── leader waits for live nodes ◀── heartbeats, at once
//
// Because a revision is recorded before anything is served by it, a node that starts
// rebuilds what it served by before it hears of any leader, and its view never goes
// backwards. Without a quorum of voters changes stop; writes of samples do not, since they
// need the control state and no leader. Queries are answered, but not called complete: a
// leader confirms that.
//
// # Parts
//
// A Node (node.go) connects its parts. Each is a package that knows only those above it:
//
//	consensus    Raft on this node's disk, and the state that follows from its log
//	roster       who belongs, where each member is, when it was heard
//	certs        this node's certificate, and the CA
//	leader       what a node does while it leads
//	entry        the ways in: init, join, recover
//
// This package has what travels between nodes: changes and read points, which go to the
// leader (propose.go), and reports and their answers (heartbeat.go).
//
// A node whose data directory went back in time has no vote: package generation.
package cluster
