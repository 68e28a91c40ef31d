// Package cluster runs a node as a member of a cluster. The members agree on the control state
// through Raft, and report their health through heartbeats.
//
// The control state (package state) is an immutable value that holds the members and their stores
// (data directories), the rings with their slot tables (which stores hold each hash partition of
// the series), tenants, tokens and settings. Applying a command to it is a pure function. A change
// takes this path:
//
//	Propose ──▶ leader ──▶ Raft log ──▶ FSM on every node
//	any node               bolt, fsync    │ 1 compute the next state
//	                                      │ 2 record its revision, fsync
//	                                      │ 3 publish it: State()
//	                                      │ 4 notify watchers
//	                                      ▼ 5 mark the revision as applied
//	response ◀── leader waits for live nodes ◀── immediate heartbeats
//
// A revision is recorded on disk before any request uses it. A restarting node therefore restores
// the state that it last served without waiting for a leader, and its state never goes backwards.
// Without a quorum of voters, changes stop. Sample writes continue, because they need the control
// state but no leader. Queries are served too, but are not reported as complete, because only a
// leader can confirm that.
//
// # Components
//
// A Node (node.go) connects these packages, each of which imports only those listed before it:
//
//   - consensus runs Raft and builds the control state from its log.
//   - roster tracks the members, their addresses and their liveness.
//   - links detects broken links, a hung disk and a stale control state.
//   - certs manages this node's certificate and the CA.
//   - leader runs the leader's tasks.
//   - entry creates, joins and recovers clusters.
//
// This package implements the traffic between nodes: proposals and linearizable read points, which
// go to the leader (propose.go), and heartbeats (heartbeat.go).
//
// Package generation detects a rolled-back data directory, whose node must not vote.
package cluster
