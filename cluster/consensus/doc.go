// Package consensus runs Raft on this node: its storage, its transport, and the state machine that
// builds the control state (members, rings, tenants and tokens) from the log.
//
// An Engine is one running Raft instance. A Host starts the Engine and replaces it if it is stuck
// or its state has diverged. The FSM outlives engines: it applies the log and publishes each state
// once its revision is recorded on disk. Member health and the leader's tasks belong to the
// packages roster and leader.
//
// Transfers have no overall time limit. They fail if the peer does not respond within 3 seconds, or makes no progress
// for 10. A leader that refuses every change for 10 seconds restarts its Engine. A node takes a snapshot after 4 MiB
// of changes, or after the size of its previous snapshot if that is larger, and its log holds about twice that
// amount.
//
// Engine.ReadPoint confirms that a read uses the current state. After a change, the leader commits a barrier entry.
// While its log ends with that entry, it only sends a new heartbeat to a majority of the voters, which needs no fsync.
// Raft's VerifyLeader is not enough, because it counts non-voters and responses to earlier requests.
//
// # Heartbeats
//
// Heartbeats are handled in order with all other messages, because the library's fast path can make two nodes commit
// different values at one index (transport.SetHeartbeatHandler). A slow disk can therefore delay heartbeats, so the
// heartbeat and election timeouts are two seconds instead of one. To still replace a dead leader within three
// seconds, voters check the leader in turn, 200 ms apart; simultaneous candidates would split the vote. Writes
// continue meanwhile with the last control state.
package consensus
