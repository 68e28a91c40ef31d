// Package raftdir manages a node's raft/ directory, which holds everything that Raft keeps on disk.
//
//	raft.db      Raft's log, term and vote (bbolt)
//	snapshots/   the three newest snapshots of the control state
//	revision     the newest revision that this node has published to its own
//	             readers and writers (Record)
//	floor        the lowest revision that this node may publish (WriteFloor)
//	diverged/    the most recent control state that was found to have diverged (Quarantine)
//
// Other packages add the ballast file, which is deleted to free space on a full disk, and the
// backup copies that a recovery leaves next to the directory.
//
// A crash never leaves a partially written state. raft.db is a transactional database. A snapshot
// is renamed into place only when it is complete. Each record file has two copies that are written
// alternately, so the previous value survives a torn write. After a crash the node replays the
// newest snapshot and the log up to the recorded revision. Later log entries may be uncommitted and
// are applied only when a leader confirms them.
//
// The files revision, floor, generation and generation.newest each hold a little-endian 64-bit number followed by its
// xxhash64. Two copies, at offsets 0 and 4096, are written alternately, so that one survives a torn write.
package raftdir
