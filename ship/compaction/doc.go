// Package compaction decides when, and on which node, blocks in the bucket are merged and deleted series are erased
// from them. rewrite.Compactor does the work, and package cleaner deletes the replaced blocks.
//
// Rendezvous hashing assigns each tenant to one of the nodes whose heartbeat reports them as ready. Duplicate jobs are
// safe, so there is no lease, and nothing is stored: each round plans from the catalogue and the control state. A node
// runs one job at a time, and one for each of its tenants in a round.
package compaction
