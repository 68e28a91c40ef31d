// Package memory defines how a node divides its memory budget, and measures the memory that the process uses.
//
// The budget is --memory-budget, which defaults to 80% of the available memory. Go's soft memory limit, which includes
// garbage, is just below the budget. The constants of this package are all shares and thresholds of the budget, in
// 64ths. Each comment ends with the package that applies the constant.
//
// The package imports no other package of muster, so that ingest can use it without depending on the storage.
package memory

// A Fraction is a part of the memory budget, in 64ths.
type Fraction float64

// Of returns the fraction of a budget in bytes, rounded down.
func (f Fraction) Of(budget int64) int64 { return int64(float64(budget) / 64 * float64(f)) }

// Shares of reads. A share limits one consumer. Shares are not reserved, and add up to more than the budget.
const (
	AllReads      Fraction = 32 // all reads (tsdb/budget)
	MinAllReads   Fraction = 3  // always available to reads, so that a node full of series can be queried (tsdb/budget)
	LargeReads    Fraction = 28 // all reads above 4 MiB, which leaves room for small reads (tsdb/budget)
	MinLargeReads Fraction = 2  // always available to large reads (tsdb/budget)
	MinSmallReads Fraction = 1  // always available to small reads, whatever the large reads hold (tsdb/budget)
	TenantReads   Fraction = 16 // one tenant's large reads, and therefore one query (tsdb/budget)
	Borrowing     Fraction = 4  // all reads, while one of them may borrow optional memory (tsdb/budget)
	Parameters    Fraction = 8  // the parameters of all queries; half of that for one tenant (tsdb/budget)
	ResultCache   Fraction = 2  // cached query results; a quarter of that for one result (tsdb/budget)
	QueryChunks   Fraction = 1  // one query's chunks, before it uses a temporary file (tsdb/budget)

	SpillFile Fraction = 128 // that temporary file, which is on the disk (tsdb/budget)
)

// Shares of writes. Except for PeerQueues, they only lower the configured limits of the same consumers.
const (
	WriteRequest Fraction = 4 // one write request, compressed or not (ingest/admit)
	// InflightWrites limits decoded write requests, and separately the writes from other members. Request bodies that
	// are being read get half as much (ingest/admit).
	InflightWrites Fraction = 8
	PeerQueue      Fraction = 4  // writes queued for one replica (ingest)
	PeerQueues     Fraction = 16 // writes queued for all replicas (ingest)
)

// Shares of background work.
const (
	Rules         Fraction = 8 // rule results and alerts; half of that for one tenant (cmd/muster/server)
	RuleOutbox    Fraction = 2 // rule results that wait for a retry (cmd/muster/server)
	BucketRewrite Fraction = 8 // a compaction or erasure in the bucket (cmd/muster/server)
	// BucketIndexes limits the open indexes of the bucket's blocks, and separately the one index of a repeated read
	// (cmd/muster/server).
	BucketIndexes Fraction = 4
	LocalMerge    Fraction = 4 // a merge of local blocks (tsdb)
	// RemovedSeries limits the removed series in one tenant's WAL, unless the head is larger. Beyond it, an early
	// compaction checkpoints the whole WAL (tsdb).
	RemovedSeries     Fraction = 4
	FetchedTimestamps Fraction = 1 // one tenant's newest timestamps in fetched blocks (tsdb)
	Garbage           Fraction = 4 // a small, busy heap's garbage between two collections (cmd/muster/server/memlimit)
)

// Thresholds, in ascending order. A threshold applies to the whole process: its live heap and the runtime's overhead.
// Package throttle acts only while several tenants have series.
const (
	// Calm is the lowest threshold. Below it, not counting reads, a tenant's size becomes its usual size at once
	// (tsdb/throttle), and memory is checked less often (ingest/admit).
	Calm Fraction = 24
	// LimitGrowth is the use, not counting reads, from which a growing tenant needs an allowance (tsdb/throttle).
	LimitGrowth Fraction = 32
	// CompactLate is the use from which late samples are compacted (ingest/admit).
	CompactLate Fraction = 40
	// LimitLargeReads is the use from which large reads get only MinLargeReads (tsdb/budget).
	LimitLargeReads Fraction = 40
	// LimitAllReads is the use from which reads get only MinAllReads (tsdb/budget).
	LimitAllReads Fraction = 44
	// ClearCaches is the use from which cached query results are dropped (ingest/admit).
	ClearCaches Fraction = 44
	// Tight is the lowest use at which a write is refused. With one tenant, all writes are refused (ingest/admit). With
	// several, allowances no longer refill, and a tenant with no allowance left or with a backlog is stopped
	// (tsdb/throttle).
	Tight Fraction = 48
	// CompactLargest is the use from which a large tenant's head is compacted even if it has not grown (tsdb/throttle).
	CompactLargest Fraction = 49
	// RefuseWithoutCause is the use from which all writes are refused if no tenant is the cause. The margin above Tight
	// lets a tenant stand out (tsdb/throttle).
	RefuseWithoutCause Fraction = 50
	// Critical is the use from which smaller causes are stopped too, and compactions do not wait (tsdb/throttle).
	Critical Fraction = 52
	// RefuseWithCause is the use from which all writes are refused if a tenant is the cause, but none is stopped or
	// being compacted. From here, all growth needs an allowance (tsdb/throttle).
	RefuseWithCause Fraction = 56
	// RefuseMembers is the use from which writes from other members are refused too, unless RefuseWhileFreeing applies
	// (ingest/admit).
	RefuseMembers Fraction = 56
	// RefuseWhileFreeing is the use from which all writes are refused even while a tenant is stopped or being compacted.
	// A compaction needs up to a third of the head's memory before it frees any, and refusing the other tenants would not
	// lower that. With the default budget, the machine has 80 64ths (tsdb/throttle).
	RefuseWhileFreeing Fraction = 74
)

// Margins and steps around the thresholds.
const (
	// Transient is the most memory that does not count for refusals while the process is within its budget: that of
	// reads (tsdb/throttle), and also the buffers of blocks that are being written (ingest/admit).
	Transient Fraction = 16
	// RefusalHysteresis is how far the use must fall below a threshold to end a refusal. Writes are also accepted again
	// after a few seconds below the threshold (ingest/admit).
	RefusalHysteresis Fraction = 4
	// TightHysteresis is how far the use must fall below Tight before allowances refill again (tsdb/throttle).
	TightHysteresis Fraction = 1
	// SteepRise is the rise that a garbage collection confirms at once (ingest/admit).
	SteepRise Fraction = 8
	// StackNoise is the rise that needs no confirmation once the use is confirmed to be above Tight (ingest/admit).
	StackNoise Fraction = 1.0 / 4
	// WorthCompacting is the size below which a head is rarely compacted. A round frees twice as much (ingest/admit).
	WorthCompacting Fraction = 1
	// Allowance is a growing tenant's largest allowance, and the smallest growth that counts (tsdb/throttle).
	Allowance Fraction = 1
	// AllowancePerMinute refills an allowance, so that a tenant gets from LimitGrowth to Tight in eight minutes
	// (tsdb/throttle).
	AllowancePerMinute Fraction = 2
	// Negligible is a size of a tenant or of its growth that never matters (tsdb/throttle).
	Negligible Fraction = 1.0 / 16
)
