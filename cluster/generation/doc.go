// Package generation detects a data directory that was rolled back ("went back in time"), and a
// clone that runs alongside its original.
//
// Each data directory has a generation, a number that increases at every start and once per second
// while members confirm it. Members remember each other's generations (Memory). A generation is
// persisted before it is reported, so a peer can know a higher generation only if the directory is
// a copy: a machine image, a copied volume or a backup. Lost messages only delay detection. The
// node itself decides what to do, based on what its peers report:
//
//   - If the process with the newer directory was seen after this process started, this process is
//     a clone and is permanently dismissed from the cluster.
//   - Otherwise the directory was rolled back. The time since its generation is declared a gap in
//     its samples, and the node exchanges no Raft messages until its demotion to non-voter is
//     committed.
//   - If the process with the newer directory stays unreachable for ten minutes, this directory
//     replaces it and the node may vote again.
//
// # Crash recovery
//
//	crash after                   result
//	generation 8 written          peers know 7; the next start reports 9
//	8 reported, response lost     the next start reports 9
//	a peer's 9 saved in           the next start declares the gap and stays out of Raft,
//	generation.newest             without having to contact a peer
//	gap declared                  the gap is declared again, up to the new start time
//	generation 10 written         the directory is the node's current one again
//
// If two copies of a data directory are identical, the first to start counts as the real node, because
// a stopped node may have been moved to another machine. After a start, Raft exchanges no messages
// until the voters have had time to report the generation that they know. A rollback of all nodes to
// the same moment cannot be detected.
package generation
