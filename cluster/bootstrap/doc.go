// Package bootstrap makes one cluster of nodes that start with the same command on every
// machine, in any order:
//
//	muster server --cluster-secret-file F --bootstrap-expect 3 --join A,B,C
//
// Nodes prove the secret to each other (package door) and then tell each other who they are,
// where they look for others, and whether they belong to a cluster. A node without a cluster
// repeats this round until it is in one:
//
//	ask      every address in its own list, in the lists of those that answer, and of those
//	         that ask this node
//	decide   somebody is a member           join through that one
//	         an address does not answer     wait
//	         fewer nodes than expected      wait
//	         this is the first by name      ask all for their promise, then create the cluster
//	         otherwise                      wait for that node, the founder
//
// # Why there is never a second cluster
//
// The nodes that look for a cluster cannot know whether a silent one has the data of an
// older one. So the founder needs an answer from every address, and the promise of every
// node to create none itself and to promise that to nobody else (entry.Promise). A promise is
// on disk before it is given, and does not expire. It ends if the founder itself has given way
// to another node, or if an operator gives the founder up for good.
//
// A node that belongs to a cluster gives a caller with the secret a token to join by, unless
// an operator has removed a node of that name.
//
// Without a secret, nodes that are started with --init only agree on which of them creates the
// cluster (Initiator). The others join with a token.
package bootstrap
