// Package consensus runs Raft on this node: its storage, its transport, and the state machine that
// builds the control state (members, rings, tenants and tokens) from the log.
//
// An Engine is one running Raft instance. A Host starts the Engine and replaces it if it is stuck
// or its state has diverged. The FSM outlives engines: it applies the log and publishes each state
// once its revision is recorded on disk. Member health and the leader's tasks belong to the
// packages roster and leader.
package consensus
