package stats

import (
	"math"
	"slices"
	"strconv"
	"time"
)

// Reading is a snapshot of a node's statistics.
type Reading struct {
	// Counts of samples and queries since the process started, across all tenants. A sample that
	// arrives late is counted by every replica that stores it.
	Acknowledged, Refused, Deferred, Late, Queries float64
	// Writes is a histogram of write durations since the process started. Each count corresponds to
	// the bound at the same index in Config.WriteBounds, and the last count covers slower writes.
	Writes []uint64
	// CPUSeconds is the total CPU time of the process.
	CPUSeconds float64

	// Series is the number of series in this node's heads.
	Series float64
	// Copies is the average number of replicas per series.
	Copies float64
	// MemoryBytes is the resident memory of the process. DiskUsedBytes and DiskFreeBytes describe
	// the disk that holds the data directory. NaN means unknown.
	MemoryBytes, DiskUsedBytes, DiskFreeBytes float64

	at time.Time // time of the reading on this node's monotonic clock
}

// A statistic defines one graphed time series and how to derive its values from a snapshot of the
// node's counters and gauges.
type statistic struct {
	name   string // name of the statistic in messages between members and on disk
	value  func(Reading) float64
	rate   bool // whether the statistic is a counter that is recorded as a rate per second
	shared bool // whether to divide by the number of replicas, so that the sum over all nodes is free of duplicates
	local  bool // whether the statistic appears only in per-node graphs, not in cluster totals
	bucket bool // whether the statistic is a bucket of the write duration histogram
}

const (
	acknowledged = "acknowledged"
	refused      = "refused"
	deferred     = "deferred"
	late         = "late"
	queries      = "queries"
	distinct     = "series"
	held         = "held_series"
	cpu          = "cpu"
	memory       = "memory"
	diskUsed     = "disk_used"
	diskFree     = "disk_free"
	writes       = "writes_" // name prefix of the write duration histogram buckets, followed by the upper bound
)

func bucketName(bound float64) string { return writes + strconv.FormatFloat(bound, 'g', -1, 64) }

// statisticsOf returns all statistics of a node whose write histogram has the given bounds.
func statisticsOf(bounds []float64) []statistic {
	all := []statistic{
		{name: acknowledged, rate: true, value: func(r Reading) float64 { return r.Acknowledged }},
		{name: refused, rate: true, value: func(r Reading) float64 { return r.Refused }},
		{name: deferred, rate: true, value: func(r Reading) float64 { return r.Deferred }},
		{name: late, rate: true, shared: true, value: func(r Reading) float64 { return r.Late }},
		{name: queries, rate: true, value: func(r Reading) float64 { return r.Queries }},
		{name: distinct, shared: true, value: func(r Reading) float64 { return r.Series }},
		{name: held, local: true, value: func(r Reading) float64 { return r.Series }},
		{name: cpu, local: true, rate: true, value: func(r Reading) float64 { return r.CPUSeconds }},
		{name: memory, local: true, value: func(r Reading) float64 { return r.MemoryBytes }},
		{name: diskUsed, local: true, value: func(r Reading) float64 { return r.DiskUsedBytes }},
		{name: diskFree, local: true, value: func(r Reading) float64 { return r.DiskFreeBytes }},
	}
	for k, bound := range append(slices.Clone(bounds), math.Inf(1)) {
		all = append(all, statistic{name: bucketName(bound), rate: true, bucket: true, value: func(r Reading) float64 {
			if k < len(r.Writes) {
				return float64(r.Writes[k])
			}
			return 0
		}})
	}
	return all
}
