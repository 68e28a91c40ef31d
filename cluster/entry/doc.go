// Package entry implements the ways for a node to enter a cluster: creating one, joining one, or
// recovering one whose voters are lost. Formation runs on the entering node, and Service on the
// member that admits it.
//
// A joining node verifies the server against the CA hash in its token, then sends the token and a
// certificate request. The member checks that it can reach the node and only then commits it as
// joining. The node receives a certificate for its incarnation, which distinguishes it from earlier
// members with the same name, and the leader adds it to Raft as a non-voter. Once the node has
// applied its own join it becomes active: it may be assigned slots (partitions of the series) and
// may be promoted to voter, in which case it receives the CA's key.
//
// # Changes that a recovery loses
//
// Revisions jump by 2^20, so a new tenant never reuses the ID and directory of a tenant created by a lost change.
//
// Lost changes may have moved any series, so each slot gets an epoch in which all former members count as replicas.
// The ordinary rules for reads, losses and copying then apply. Merging a returning node's slot tables instead would
// not prove that no later change was lost.
//
// Returning nodes report the lost members, tenants and write quorums. Every change is in two Raft logs, so the
// reports of all nodes but one are complete.
package entry
