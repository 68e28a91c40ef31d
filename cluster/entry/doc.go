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
package entry
