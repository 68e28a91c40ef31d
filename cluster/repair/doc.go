// Package repair fetches the samples that a replica is missing from the other replicas.
//
// A store is the data directory of one node. Series are hashed into slots, and an epoch is a period
// in which a slot had a fixed set of replicas. A window is the time range of one TSDB block. A
// digest is a sample count and checksum per minute. A gap is a range of write times for which a
// store may have lost samples, for example in a power failure.
//
// The coordinator of a write records which minutes did not reach a store. The Healer of that store
// then:
//
//  1. requests the list of missed minutes from the coordinator (Repair.Missed),
//  2. compares digests of those minutes with other replicas (Repair.Digests),
//  3. fetches the samples that differ and writes them as a block (Read.Select),
//  4. acknowledges the list, so that the coordinator can discard it.
//
// The cause of a miss does not matter: a restart, a frozen process and a broken connection are
// handled alike. The lists survive a restart of the coordinator. If the coordinator is lost, the
// comparison of closed windows finds the misses (windows.go). A store itself records the samples
// that it refused (refusals.go). If the store cannot reach the coordinator, it repairs the overall range
// that the coordinator's heartbeat reports (summaries.go).
//
// A fetch that meets different values for a timestamp polls all replicas, and stores the majority's
// value or the record of a tie (values.go, package vote).
//
// If the fetching store crashes, the next start removes any incomplete block (tsdb.AddBlock).
// Samples in complete blocks are not fetched again. The store receives the same list again, because
// coordinators keep a list until it is acknowledged.
//
// When a closed epoch has too few replicas, the leader assigns it targets: stores that must copy
// it. The Copier of each target fetches the epoch in the same way (holders.go) and records its
// progress as a watermark, the timestamp from which its copy is complete.
//
// A target reads from a finished target or a read quorum, because a single replica may have missed a write. It saves
// its watermark next to its blocks, so an empty or restored disk cannot claim samples that it does not have.
//
// Copying follows a removal, a lost disk, a day-long outage, a period with too few nodes, a higher replication
// factor, a write quorum raised from one, or a recovery, but not a join or a rebalance. It copies the newest samples
// first, and includes expired samples that are not in the bucket yet. Repairs, copying and comparisons skip the
// times of dropped blocks, except for samples that have not been in the bucket for an hour.
//
// Only the source of a repair knows whether its samples of dropped times are uploaded, so the source leaves the
// uploaded samples out of its digests (server.go).
//
// A store that keeps missing writes fetches every two minutes. A drain or a removal waits up to a minute for the
// repair, then warns and continues.
package repair
