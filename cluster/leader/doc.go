// Package leader is what a node does because it leads.
//
// Tasks lists the work of a round in tasks.go: Raft's servers follow the members, joined nodes become
// active (members.go), voters are chosen (voters.go), slots move (moves.go), past epochs and routes are
// closed, and what nobody needs expires (cleanup.go). Each task gathers Facts, decides in a pure function,
// and commits a command. Nothing is kept from one leader to the next.
//
// The Guard refuses changes that are unsafe as the members are now. Transfers hand leadership over, for
// an operator or for a reason in resign.go.
package leader
