// Package bootstrap forms a single cluster from nodes that are started with the same command on
// every machine, in any order:
//
//	muster server --cluster-secret-file F --bootstrap-expect 3 --join A,B,C
//
// Nodes authenticate each other with the cluster secret (package door), and then exchange their
// identities, their address lists, and whether they belong to a cluster. A node without a cluster
// works in rounds. In each round it contacts every address in its own list, in the lists of the
// nodes that respond, and of the nodes that have contacted it. It then applies the first matching
// rule:
//
//   - If any node is a cluster member, it joins through that node.
//   - If an address does not respond, or fewer nodes than expected are present, it waits.
//   - If it is the first node by name, it is the founder: it collects a promise from every node and
//     then creates the cluster.
//   - Otherwise it waits for the founder.
//
// # Why there is never a second cluster
//
// An unreachable node might hold the data of an existing cluster. The founder therefore needs a
// response from every address, and every node's promise neither to create a cluster itself nor to
// make a promise to another founder (entry.Promise). A promise is written to disk before it is
// sent, and does not expire. It ends if the founder yields to another founder, or if an operator
// declares the founder permanently lost.
//
// A cluster member issues a join token to any caller that has the secret, unless an operator has
// removed a node with that name.
//
// Without a secret, nodes started with --init only agree on which of them creates the cluster
// (Initiator). The other nodes join with a token.
package bootstrap
