// Package catalogue holds the list of the blocks in the bucket, against which reads through Store
// Gateways are checked.
//
// One member lists the bucket (ship.Inventory) and writes the result as one object. Every node polls
// that object, and keeps a copy on disk (Cache). Raft is not involved: a catalogue only describes the
// bucket, so a lost or damaged copy is replaced by the next listing.
//
// Uploads need no notification. Nodes keep a block for an hour after its upload, so a block is either
// on the nodes or in every catalogue that is younger than MaxAge.
package catalogue
