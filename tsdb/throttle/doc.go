// Package throttle makes a node's memory pressure fall on the tenants that cause it. It needs neither
// configuration nor the control state, and does nothing while only one tenant has series.
//
// A tenant is growing if its head is clearly larger than its usual size (history.go). Only such a
// tenant, or one with a backlog of late samples, is ever throttled. By the node's memory use:
//
//	from LimitGrowth   a growing tenant has an allowance for further growth, which refills slowly.
//	                   New series beyond it are refused. Ordinary churn never uses it up.
//	from Tight         allowances no longer refill. A tenant that has used up its allowance, or has a backlog,
//	                   is stopped: all of its writes are refused. The other tenants continue.
//
// After a minute, the head of a tenant that was stopped for its growth is compacted. The tenant is then
// confined for a while: it gets no allowance, and its head is compacted whenever it is refused. That
// keeps memory free for queries, and lets the sender's queue drain.
//
// Refusals are retryable, and compactions are those of package tsdb, so a crash loses no sample. It
// resets everything except the usual sizes.
//
// A WAL replay creates every series in the WAL. After an early compaction has removed most of a head, package tsdb
// therefore replaces the whole WAL with a checkpoint, or a restart would need the memory of several heads.
//
// # Sizes
//
// A tenant's usual size is its largest memory use of the last three hours, including labels and histogram buckets. A
// new size counts after an hour, or sooner if the tenant has settled at it below memory.Calm or after a slot
// move. A tenant is growing if it exceeds its usual size by one to three times memory.Allowance, depending on the free memory.
// Series that return after a compaction, or arrive within five minutes of a slot move, need no allowance.
// Package memory defines all thresholds.
//
// Each tenant has its own allowance. One rising threshold for the whole node would refuse the ordinary churn of a large
// tenant that arrived within the last hour, because its size is not usual yet. A slot move exempts growth from the
// allowance, but makes it usual only once the move has ended without a refusal, because a tenant that grows out of
// control gains shards too.
//
// # Why growth is throttled
//
// A limit on series protects other tenants only if an operator has guessed it in advance, and size alone would blame a
// large steady tenant. The response is 503, because Prometheus drops samples after a 4xx status; only an operator
// chooses loss, with active_series. Replicas need not agree: one that refused an acknowledged write is repaired with
// blocks, which create no series in memory. In return, growth that fits can wait for eight minutes, and each early
// compaction adds small blocks.
package throttle
