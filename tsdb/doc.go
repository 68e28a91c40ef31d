// Package tsdb stores this node's samples in one Prometheus TSDB per tenant, in
// <Dir>/<tenant>.<incarnation>/.
//
// # Terms
//
//   - A store is the sample data of one node.
//   - A share is the part of a write request that is sent to this node.
//   - A slot is a partition of the series hash space; slots are assigned to nodes.
//   - A window is the time range of one block. To cut a window is to compact its samples from the
//     head into a block.
//   - An engine, or opening, is one instance of a tenant's TSDB, from open to close.
//   - The logs are the write-ahead log (WAL) and the write-behind log (WBL) of out-of-order
//     samples.
//   - A gap is a time range in which the store may be missing samples that it has acknowledged.
//
// # Source files
//
//	the three core types         db.go, tenant.go, engine.go; config.go
//	opening and closing          lifecycle.go, tenantset.go, idle*.go, giveup.go
//	appending                    share.go, append*.go; late*.go for out-of-order samples
//	series limit                 quota.go
//	exemplars and metadata       exemplar*.go, metadata.go
//	queries                      query*.go, stamps.go
//	the head and its indexes     head*.go
//	fsync and replay             wal*.go, loglistener.go
//	lost and damaged samples     gap.go, storestate.go, inventory*.go, quarantine.go
//	writing the head to blocks   cut*.go, relief.go, evict*.go, empty.go
//	finished blocks              archive.go, block*.go, fetched.go, merge*.go
//	deleting blocks              bucket*.go for the conditions; retention.go, space*.go
//	deleted series               deletedseries.go, erasure*.go
//	reports                      status.go, usage*.go, disk.go, metrics.go
//
// # Appending
//
// Each sample of a share gets an outcome. Stored means that the sample is in the WAL or WBL and can
// be read. The TSDB alone does not guarantee that: an appender checks a sample against committed
// data, checks it again on commit, and may then drop it without an error. Writes to a tenant are
// therefore serialized, and a sample that follows a newer sample of its series in the share is
// deferred to the next appender. Samples that the TSDB refuses because of their timestamp are read
// back. The outcome is Stored if the same value is found and Conflict if a different value is
// found. A missing sample is appended out of order, or is TooOld if it is outside the out-of-order
// window. A retried share is first appended with out-of-order samples rejected, so that the
// read-back prevents duplicates.
//
// Appending to a known series does not allocate: the canonical label bytes are cast to
// labels.Labels, which the head compares in full, and the sample is appended by reference.
//
// # Durability
//
// Committed samples are in the page cache, so a process crash loses nothing. The logs are fsynced
// every ten seconds. After a machine crash (detected by a new boot ID) or a log repair, samples
// written between the last fsync and the reopening may be missing. That time range is a gap until
// it is repaired from other replicas. The tenant also writes its head to blocks and starts new logs
// (see package torn). A failed fsync is handled like a machine crash. If a log is corrupt before its
// end, the gap covers the whole head.
//
// With Settings.Fsync, each append waits until its bytes of the logs are in the node's journal (package
// journal), or for an fsync. The journal is replayed before any tenant opens. A tenant leaves it before each
// opening and before its removal, and an erasure waits for its checkpoints.
//
// A failed log write leaves a partial record, and the next replay would discard everything after
// it. The tenant therefore refuses samples until its TSDB has been reopened. When disk space is
// low, all appends are refused, because the TSDB panics if it cannot write a full chunk.
//
// A manifest outside the tenant's directory lists its blocks and head files. At startup and in each
// retention round, missing files are recorded as gaps (inventory.go).
//
// # Blocks
//
// Windows are cut on a wall-clock schedule, even for tenants that receive no samples, and the
// out-of-order head is cut afterwards. Only one tenant writes blocks at a time, but no tenant waits
// for another tenant's readers (queryopenreads.go). While a range is being written to a block, samples
// in that range go to the out-of-order head. While the out-of-order head is being written,
// out-of-order samples wait and in-order samples do not.
//
// Heads are also cut early when memory is short (relief.go).
// Old blocks are deleted by retention (retention.go), or dropped earlier for disk space (space.go).
// Blocks with deleted series are replaced (erasure.go).
// Archived blocks are merged into days and fortnights (mergeschedule.go, merge.go).
//
// Series whose slots have moved to another node are written to separate blocks and dropped from the
// head early (evictmoved.go). A block with corrupt files is quarantined, and its time range becomes
// a gap (quarantine.go). Blocks from other nodes go to the archive and never directly into a
// tenant's directory: without the from-out-of-order hint, the next replay would discard the WAL
// samples before the block's end.
//
// # Disk space
//
// Large tenants lose their oldest blocks first. A tenant is large if it uses at least the tenants' mean disk space,
// and at least half as much as the largest tenant; this is checked again after each block.
//
// Compactions and erasures in the bucket may take 64 MiB from the margin of free space. If too little is spare, the
// node shrinks its cache of the bucket, and drops blocks that have been in the bucket for an hour. Of the sum of the
// spare space, the cache and the uploaded blocks, it plans compactions for a quarter, and frees about half at most. A
// job that needs more fails without dropping blocks.
//
// # Files of a tenant
//
//   - archive/: older blocks, which are opened on demand. A merged block has compaction level 1, and a new ULID with
//     the time of its newest input
//   - merging.json: the ULIDs of a merge's output and inputs, until the inputs are removed. After a crash, the node
//     deletes the output if it has all inputs. Otherwise it verifies the output and removes the remaining inputs
//   - metadata.log: the line muster metadata 1, then records with a length (4 bytes), a CRC-32C (4 bytes) and a body:
//     the time last received (8 bytes), then family, type, help and unit, each preceded by its length as a varint.
//     Integers are little-endian
//   - exemplars.json: the size of the exemplar buffer
//   - erased-counts.json: the last 4,096 numbers of samples that were erased from uploaded blocks, by block, deletion
//     and window, to check second uploads
//   - erased.json: for each erased deletion, the revision at which it became final. After restoring a block by hand,
//     remove this file and restart
//   - rested.json: a marker that an idle tenant needs no WAL replay
//   - salvaged-series.gz: the series that keep their place in the series limit after a power cut or an early
//     compaction, as a gzipped gob stream of encoded label sets
//   - refused-series.bin: the ring keys (8 bytes, little-endian) of the series that did not count towards the series
//     limit when the tenant was closed
//   - chunks-orphaned: a marker that the next opening must rebuild chunks_head/, because the WAL no longer lists all
//     of its series
//   - logs-repairing, logs-incomplete: markers that the logs may have lost records, before and after the gap is
//     recorded
//
// A local block's meta.json may have these compaction.hints, which Prometheus and Thanos ignore:
//
//   - muster-originals:<mint>,<maxt>,<ID> …: come from these local blocks, which were merged or had deleted series
//   - muster-fetched: were copied from other nodes
//   - muster-rulings: settle conflicting values
//   - muster-shipped-to:<bucket ID>: are already in that bucket
package tsdb
