// Package claim keeps a copy of a cluster from changing the original's bucket.
//
// A restore, a recovery or a copied data directory begins a new instance of the cluster. One member renews a record
// in the bucket with the instance, a counter and a nonce, which the control state also has. Every node reads that
// record before it changes the bucket. While the record is another instance's, the cluster only reads. It takes over
// once the record has not changed for a while, unless it has ever seen it change. Releases up to 0.6.0 wrote no
// record, and nothing tells their data directories from a clone. A first claim therefore takes a catalogue without an
// instance for the record of another instance.
//
// The record is muster/claims/<cluster ID>/<number>.json. Its fields are instance, counter, nonce, renewed_ms, and the
// writer's node, address and started_ms.
//
// A renewal is committed first, and written second. After a crash or a failed write in between, the bucket has a
// lower counter, which is still the cluster's own, and the write is repeated. If two identical copies commit the same
// counter, their nonces differ, and the last writer keeps the bucket. Of two single nodes, the one that has been
// running for longer takes it back.
//
// Members also compare the counters that they have read. A node whose bucket lacks a renewal that another member has
// read uses a different copy of the bucket, and does not change it.
//
// The record is renewed every ten minutes. An exact image of a single node's disk yields within two minutes if the
// original runs.
//
// An original that returns after a copy has taken over reports the copy's marks, and does not follow them. A block
// that the copy has compacted replaces its inputs, unless it lacks series that only the copy has deleted.
package claim
