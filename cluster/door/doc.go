// Package door implements the member door: the single TCP port on which the nodes of a cluster
// communicate, and the client that dials it.
//
// All connections use TLS 1.3, and ALPN selects the protocol:
//
//   - raft/2 carries Raft traffic and requires a member's certificate.
//   - h2 carries gRPC between members and requires a member's certificate.
//   - join/1 carries gRPC from joining nodes, which have no certificate (the service checks their
//     token), and from former members, which have a certificate from the cluster.
//   - secret/1 carries gRPC between nodes that are forming a cluster. Instead of presenting
//     certificates, both sides first prove that they have the cluster secret.
//
// Each handshake runs in its own goroutine with a timeout of five seconds. The connection is then
// passed to the listener for its protocol. A peer is a member if one of the cluster's CAs signed
// its certificate, the certificate names this cluster and the role node, and the committed state
// (SetMembers) contains that name, incarnation and key. Recheck applies a newer state to open
// connections.
//
// The door loads its credentials on every handshake, so a renewed certificate needs no restart.
// Without credentials it closes incoming connections immediately, except that a node waiting to
// join proves possession of its key on request.
//
// The dialing side verifies the server in the same way and checks that it reached the intended
// node. It can also name a specific Raft server (DialServer), because a node that has discarded its
// Raft log has a new Raft server ID.
//
// Peers take up to 250 ms to reconnect to a returning node. If another node fails meanwhile, writes get 503 and are
// retried.
package door
