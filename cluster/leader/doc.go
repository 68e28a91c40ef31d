// Package leader implements the work that a node does while it is the Raft leader.
//
// The leader runs the tasks listed in tasks.go in rounds. It keeps the Raft configuration in line
// with the members and activates joined nodes (members.go), chooses voters (voters.go), moves
// slots, the hash partitions of a ring (moves.go), and closes past epochs and routes and drops
// expired entries (cleanup.go). An epoch is a period in which a slot had one set of replicas. Each
// task gathers Facts, decides in a pure function, and commits a command. No task state carries over
// to the next leader.
//
// Guard refuses changes that are unsafe given the members' current health. Transfers hands
// leadership to another node, at an operator's request or for one of the reasons in resign.go.
//
// # Voters
//
// A cluster has three voters, or five with seven or more nodes, in different zones if possible. A node can become a
// voter as soon as it has caught up; with more than three nodes, it must also have been reachable for ten seconds. A
// voter that is unresponsive for a minute is replaced, if another node is available.
//
// hashicorp/raft-autopilot has the same structure, but supports neither zones nor this voter count, and needs a
// custom RPC for each server's last term and index. With our own promoter, delegate and RPC, only its timer would be
// used.
package leader
