// Package tsdb keeps the samples of this node: one Prometheus TSDB for each tenant, in
// <Dir>/<tenant>.<incarnation>/.
//
// A share is the part of a write that this node gets. A window is a time of one block's
// width; to cut it is to write its samples from the head to a block. An opening is the time
// from opening a tenant's TSDB to closing it.
//
// # Appending
//
// Each sample of a share has an outcome. Stored means that the sample is in the write-ahead
// log and can be read. The TSDB alone does not promise that: its appenders compare a sample
// with what is committed, check it again when they commit, and then drop it without an error.
// So the writes of a tenant happen one after the other, and a sample that follows a newer one
// of its series in the share waits for the next appender. Samples that the TSDB refuses for
// their time are read back: the same value is Stored, another one is Conflict, and a missing
// sample is appended out of order or, if it is too old for that, TooOld. A repeated share is
// appended in order only, read back, and completed, so that nothing is stored twice.
//
// A known series costs no allocation: the canonical bytes of its labels are cast to
// labels.Labels, which the head compares completely, and the sample is appended by reference.
//
// # Durability
//
// A commit is in the page cache, so the end of the process loses nothing. The logs are synced
// every ten seconds. After the end of the machine (another boot id), or if a log had to be
// repaired, samples may be missing between the last sync and the opening: that time is a gap
// until it is filled.
//
// A failed write to a log leaves half a record, and the next start would cut off what follows
// it. So the tenant takes no samples until its TSDB has been opened again. With little free
// disk space no samples are appended at all, because the TSDB panics if it cannot write a
// full chunk.
//
// A manifest outside the tenant's directory lists its blocks and the files of its head. Each start
// and each retention round turn a missing file into a gap (inventory.go).
//
// # Blocks
//
// Windows are cut by the clock, also those of tenants that receive nothing; then the
// out-of-order head is. One tenant's blocks are written at a time, but no tenant waits for the
// readers of another (openreads.go). While a range is written to a block, samples that belong
// to it go to the out-of-order head. While that is written, late samples wait, and live ones
// do not.
//
// Series whose slots moved away are written to blocks of their own and dropped earlier
// (evictmoved.go). A block whose files prove that they are damaged is taken out of use, and its
// time is a gap (quarantine.go). No block from elsewhere is ever put into a tenant's directory:
// without the hint from-out-of-order the next start would discard the log below the block's
// end.
package tsdb
