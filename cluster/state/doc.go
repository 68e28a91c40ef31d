// Package state is the control state of a cluster as a value: its members and their data
// directories (stores), rings with their slot tables, tenants, tokens, settings, and the
// latest events.
//
// A State never changes. Apply takes a command of the Raft log and returns the next state,
// which shares with the old one all that stayed the same. It looks at nothing but its
// arguments: no clock, no disk, no network. So all members that have applied the same log
// have the same state.
//
//	clusterpb.Command ─▶ State.Apply ─▶ edit.dispatch ─▶ a function in apply_*.go
//	                                                      │ checks the command
//	                     refused: no object changes ◀─────┤
//	                     accepted: objects are replaced ◀─┘ and an event says what changed
//
// Members compare their states by State.Hash, the sum of the hashes of all encoded objects
// and of the revision. Events are such objects, and so are the remembered answers to
// requests, with the text of a refusal. What Apply accepts and every text that it writes is
// therefore part of the state: during an upgrade, old and new releases must produce the
// same bytes. A text that reads oddly stays as it is until a new cluster version, and new
// behaviour needs a Feature. TestEachReleaseAppliesTheSame replays the logs of earlier
// releases.
//
// Where to look:
//
//	apply_*.go                      what each command does
//	state, member, store, ring,     the objects, and how to look them up
//	tenant, token, settings, ...
//	route.go                        which ring a tenant belongs to
//	move*.go                        which slots should move, and which may now
//	absence.go                      whether a node may drain or leave while others are away
//	snapshot*.go, archive.go,       how a state is written and read
//	ring_table.go, hash.go
//
// Package health says what a state means together with the members' health reports.
package state
