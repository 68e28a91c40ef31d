// Package entry has the ways into a cluster: a node creates one, joins one, or recovers one whose voters
// are lost. Formation is the side of that node, Service the side of a member that lets it in.
//
// A node that joins checks the server against the CA hash in its token, and sends the token and a
// certificate request. The member makes sure that the node can be reached, and only then
// has it committed as joining. The node gets a certificate for its incarnation, and the
// leader makes it a server without a vote. Once it has applied its own joining it is
// active: it may get slots, and may be chosen as a voter, which brings it the CA's key.
package entry
