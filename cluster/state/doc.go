// Package state implements a cluster's control state as an immutable value: the members and their
// data directories (stores), the rings with their slot tables, tenants, tokens, settings, and
// recent events. Package ring defines slots and epochs.
//
// Apply takes a command from the Raft log and returns the next state, which shares all unchanged
// objects with the previous state. Apply uses no clock, disk or network, so all members that have
// applied the same log have the same state. A state's revision is the Raft index of its last
// command.
//
//	clusterpb.Command ─▶ State.Apply ─▶ edit.dispatch ─▶ a function in apply_*.go
//
// That function either refuses the command, which changes no object, or replaces objects and
// records an event that describes the change.
//
// Members compare their states by State.Hash, the sum of the hashes of all encoded objects and of
// the revision. Old and new releases must therefore produce the same bytes during an upgrade, and new
// behaviour needs a Feature. Before cluster version 11 the hash also covers events and the texts of
// refusals, so these cannot be reworded while ServedVersion is lower.
// TestEachReleaseAppliesTheSame replays the logs of earlier releases to check this.
//
// The main files are:
//
//	apply_*.go                     the commands
//	state.go, member.go, ring.go,  the objects and their accessors
//	store.go, tenant.go, ...
//	route.go                       routing of tenants to rings
//	move*.go                       which slots should move, and which can move now
//	absence.go                     whether a node may drain or leave while others are down
//	snapshot*.go, archive.go,      serialization and hashing
//	ring_table.go, hash.go
//
// Package health combines a state with the members' health reports.
package state
