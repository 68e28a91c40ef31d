// Package datadir opens and locks a node's data directory.
//
// A store is the data in one such directory. It is identified by the random ID in the file
// store_id, so the cluster can distinguish a node that kept its samples from a node with a new
// disk.
//
// Open guards against three operator mistakes: running two processes in one directory, starting
// while the data disk is not mounted, and running as root in the directory of a service user.
package datadir
