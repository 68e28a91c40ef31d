package tsdb

import (
	"math"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	promtsdb "github.com/prometheus/prometheus/tsdb"
)

// Status describes a tenant's local data. Readers use it to decide whether a query result is
// complete.
type Status struct {
	// Replayed is true if all samples in the tenant's directory can be queried.
	Replayed bool
	// Gaps are the time ranges in which acknowledged samples may have been lost.
	Gaps []Gap
	// Opening is a random ID of the current instance of the tenant's TSDB, or 0 while the tenant is
	// not open.
	Opening uint64
	// MinTime is the timestamp of the oldest sample, in milliseconds. It is math.MaxInt64 if there
	// are no samples, and math.MinInt64 while it is unknown.
	MinTime int64
}

// WithGapsOf returns s with the gaps of an earlier Status added. A
// query that started between the earlier Status and s may be missing samples in these ranges, even if
// they have since been repaired.
func (s Status) WithGapsOf(earlier Status) Status {
	for _, g := range earlier.Gaps {
		s.Gaps = AddGap(s.Gaps, g)
	}
	return s
}

// Status returns the status of a tenant. For a tenant that is not served, Replayed is false.
func (d *DB) Status(key Key) Status {
	t, err := d.findAny(key)
	if err != nil {
		return Status{MinTime: math.MinInt64}
	}
	s := Status{Gaps: d.state.gapsOf(key), MinTime: math.MinInt64}
	if d.cfg.Unannounced != nil && d.cfg.Unannounced(key) {
		return s
	}
	if left, idle := t.idleBlocks(); idle {
		_, s.MinTime = t.archive.size()
		for _, b := range left {
			s.MinTime = min(s.MinTime, b.mint)
		}
		s.Replayed = true
		return s
	}
	e := t.peek()
	if e == nil {
		if t.empty() {
			s.Replayed, s.MinTime = true, math.MaxInt64
		}
		return s
	}
	defer t.release(e)
	s.Replayed, s.Opening, s.MinTime = true, e.opening, e.minTime()
	return s
}

// empty reports whether the tenant has nothing to replay: it has no directory, and none is being
// created.
func (t *tenant) empty() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.engine == nil && !t.opening && !t.exists()
}

func (e *engine) minTime() int64 {
	head := e.db.Head()
	_, oldest := e.archive.size()
	if head.NumSeries() > 0 {
		oldest = min(oldest, head.MinTime(), head.MinOOOTime())
	}
	for _, b := range e.db.Blocks() {
		oldest = min(oldest, b.MinTime())
	}
	return oldest
}

func (e *engine) blockCount() int {
	archived, _ := e.archive.size()
	return archived + len(e.db.Blocks())
}

// A ClosedTenant is a tenant that failed to open, and whose samples are therefore refused.
type ClosedTenant struct {
	Tenant string
	Cause  error
}

// ClosedTenants returns the tenants that failed to open, sorted by name.
func (d *DB) ClosedTenants() (out []ClosedTenant) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	for key, cause := range d.failed.Range {
		if t, _ := key.(*tenant); d.tenants[t.key.Tenant] == t {
			err, _ := cause.(error)
			out = append(out, ClosedTenant{t.key.Tenant, err})
		} else {
			d.failed.Delete(key) // the tenant was deleted or replaced by a new incarnation
		}
	}
	slices.SortFunc(out, func(a, b ClosedTenant) int { return strings.Compare(a.Tenant, b.Tenant) })
	return out
}

// setFailed records the error that keeps the tenant closed, or clears it if err is nil. The caller
// holds mu.
func (t *tenant) setFailed(err error) {
	t.failed = err
	if err != nil {
		t.d.failed.Store(t, err)
	} else {
		t.d.failed.Delete(t)
	}
}

// Path returns the tenant's directory, whether or not it exists. The newest blocks are
// subdirectories named by their ULID; BlocksIn also lists the archived blocks.
func (d *DB) Path(key Key) string { return filepath.Join(d.cfg.Dir, key.String()) }

// Series returns the number of series in the tenant's head, or 0 if the tenant is not open.
func (d *DB) Series(key Key) (n uint64) {
	d.ifOpen(key, func(e *engine) { n = e.db.Head().NumSeries() })
	return n
}

// SeriesIn returns the number of the tenant's head series in the given slots, or 0 if it is not open.
func (d *DB) SeriesIn(key Key, slots *SlotSet) (n int64) {
	d.ifOpen(key, func(e *engine) { n = e.counter.countOnce(slots) })
	return n
}

// HeadSeries returns the number of series in all heads. Its cost does not depend on the number of
// tenants.
func (d *DB) HeadSeries() uint64 { return uint64(max(d.cfg.series.Load(), 0)) }

// HeadStats returns the tenant's metrics, labels and label values with the most head series, up to
// limit of each, or nil if the tenant is not open. Prometheus caches the result for 30 seconds.
func (d *DB) HeadStats(key Key, limit int) (stats *promtsdb.Stats) {
	d.ifOpen(key, func(e *engine) { stats = e.db.Head().Stats(model.MetricNameLabel, limit) })
	return stats
}
