// Package consensus runs Raft on this node: its disk, its transport, and the control state that
// follows from its log.
//
// A Host starts an Engine, which is one running Raft, and replaces it if it is stuck or its log is
// wrong. The FSM outlives engines: it applies the log, and publishes each state once its revision is
// on disk. Nothing here knows how the members are, or what a leader does.
package consensus
